// Package budget computes how much time, tokens and depth a task gets, and charges what it uses.
//
// Every [Task] has a [Tier]. Its complexity is computed as follows, with tiers counted from 0:
//
//	depth      = min(7, tier + 2)
//	tracks     = min(3, 1 + tier div 2)
//	effort     = mean of min(1, length/10000), text entropy and knowledge gap
//	completion = mean of min(1, attempts/9) and 1 − mean of past SNR scores
//	complexity = (7·depth/7 + 3·tracks/3 + 6·effort + 9·completion) / 25
//
// The tier rises by one above a complexity of 0.7, and by two above 0.9. The tier's time is then multiplied by 1 +
// 2.5·depth/7 and its tokens by 1 + 2.5·tracks/3, both rounded down. Depth and tracks are at least those computed
// above.
//
// A [Remaining] is what is left of an allocation. It uses integers. The package does not measure what a task really
// used; that is the agent's claim.
package budget
