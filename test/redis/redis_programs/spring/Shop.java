// SPDX-License-Identifier: Apache-2.0
package shop;

import jakarta.servlet.http.HttpSession;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.*;
import org.springframework.util.Assert;
import org.springframework.web.bind.annotation.*;

@SpringBootApplication
@EnableRedisIndexedHttpSession(maxInactiveIntervalInSeconds = 86400)
@RestController
public class Shop {
  static final String OWNER = FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;

  @Autowired FindByIndexNameSessionRepository<?> sessions;
  @Autowired StringRedisTemplate redis;

  @PutMapping("/cart")
  void put(HttpSession session, @RequestBody String owner) {
    String claim = "claim:" + owner;
    redis.opsForValue().set(claim, session.getId());
    session.setAttribute(OWNER, owner);
    Assert.state(!redis.compareAndDelete(claim, "other"), "another session has released the claim");
    // The result is false if the client repeats the command after a failover.
    redis.compareAndDelete(claim, session.getId());
    Assert.state(!redis.hasKey(claim), "the claim was not released");
  }

  @GetMapping("/cart")
  String get(HttpSession session) {
    String owner = String.valueOf(session.getAttribute(OWNER));
    return owner + " is in " + sessions.findByPrincipalName(owner).size() + " session";
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }
}
