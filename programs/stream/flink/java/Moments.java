// SPDX-License-Identifier: Apache-2.0
package quorate.flink;

import java.math.BigInteger;
import org.apache.flink.table.functions.AggregateFunction;

/**
 * Returns the count, the sum, and the sum of the squared deviations from the mean; null if there
 * are no values. The sums are exact, so a value that is retracted leaves no rounding error behind.
 */
public final class Moments extends AggregateFunction<double[], Moments.Sums> {
  /** The finite values add up to sum * 2^exponent, and their squares to squares * 4^exponent. */
  public static final class Sums {
    public long count;
    /** NaN counts as both. */
    public long positiveInfinities;
    public long negativeInfinities;
    public int exponent;
    public byte[] sum = {0};
    public byte[] squares = {0};
  }

  private static final long serialVersionUID = 1;

  @Override
  public Sums createAccumulator() {
    return new Sums();
  }

  public void accumulate(Sums sums, Double value) {
    change(sums, value, 1);
  }

  public void retract(Sums sums, Double value) {
    change(sums, value, -1);
  }

  public void merge(Sums sums, Iterable<Sums> others) {
    for (Sums other : others) {
      sums.count += other.count;
      sums.positiveInfinities += other.positiveInfinities;
      sums.negativeInfinities += other.negativeInfinities;
      add(sums, new BigInteger(other.sum), new BigInteger(other.squares), other.exponent);
    }
  }

  @Override
  public double[] getValue(Sums sums) {
    if (sums.count == 0) {
      return null;
    }
    if (sums.positiveInfinities > 0 || sums.negativeInfinities > 0) {
      double sum = (sums.positiveInfinities > 0 ? Double.POSITIVE_INFINITY : 0)
          + (sums.negativeInfinities > 0 ? Double.NEGATIVE_INFINITY : 0);
      return new double[] {sums.count, sum, Double.NaN};
    }
    BigInteger sum = new BigInteger(sums.sum);
    BigInteger deviations =
        new BigInteger(sums.squares).multiply(BigInteger.valueOf(sums.count)).subtract(sum.pow(2));
    return new double[] {sums.count, toDouble(sum, sums.exponent),
        toDouble(deviations, 2 * sums.exponent) / sums.count};
  }

  private static void change(Sums sums, Double value, int sign) {
    if (value == null) {
      return;
    }
    sums.count += sign;
    if (!Double.isFinite(value)) {
      sums.positiveInfinities += value < 0 ? 0 : sign;
      sums.negativeInfinities += value > 0 ? 0 : sign;
    } else if (value != 0) {
      int exponent = Math.getExponent(value) - 52;
      BigInteger digits = BigInteger.valueOf(sign * (long) Math.scalb(value, -exponent));
      add(sums, digits, digits.pow(2).multiply(BigInteger.valueOf(sign)), exponent);
    }
  }

  private static void add(Sums sums, BigInteger sum, BigInteger squares, int exponent) {
    int lowest = Math.min(sums.exponent, exponent);
    int ours = sums.exponent - lowest;
    int theirs = exponent - lowest;
    sums.sum = new BigInteger(sums.sum).shiftLeft(ours).add(sum.shiftLeft(theirs)).toByteArray();
    sums.squares = new BigInteger(sums.squares).shiftLeft(2 * ours)
        .add(squares.shiftLeft(2 * theirs)).toByteArray();
    sums.exponent = lowest;
  }

  /** The result depends only on the value, and not on the exponent, as a retraction requires. */
  private static double toDouble(BigInteger digits, int exponent) {
    int excess = digits.abs().bitLength() - 62;
    double magnitude = Math.scalb(digits.abs().shiftRight(excess).doubleValue(), exponent + excess);
    return digits.signum() * magnitude;
  }
}
