// SPDX-License-Identifier: Apache-2.0
// Score: the number of a member of a sorted set.
#pragma once
