// Package ntu implements the neural-tensor unit (NTU), which summarizes the recent observations of a session or an
// agent.
//
// Create a unit with [New], and feed it with [Unit.Observe].
// A [Unit] keeps the last w observations, each a number in [0, 1], and three numbers in [0, 1]: belief, entropy and
// potential. An observation v enters the window first. Then:
//
//	temporal  = 0.5                                      with a single observation
//	          = 0.7·exp(−4·variance) + 0.3·|trend|       otherwise; population variance, and the mean of the
//	                                                     signs of successive differences
//	prior     = 0.1/√0.54 for v < 0.33, 0.4/√0.36 for v < 0.67, 0.8/√0.66 otherwise
//	belief    = α·temporal + β·prior + γ·(previous belief)
//	entropy   = Shannon entropy over three equal bins of [0, 1], divided by log 3, with each
//	            share p smoothed to (p + 1e-10/3)/(1 + 1e-10)
//	potential = belief·(1 − entropy)
//
// Belief is high while observations are high, and steady or moving in one direction. Entropy is high while they
// scatter.
//
// Units are replicated state, so every CPU must compute the same bits. The variance comes from exact integer
// sums, exp from package exact, and entropy from a table. An observation allocates nothing and takes the same time for
// every window size.
//
// # Repeated passages
//
// [FindRepeats] finds the runs of words that several texts share: exact copies, not similar ones. For n words it takes
// O(n log n) steps and O(n) memory, whatever the words are; docs/design/patterns.md derives the bound. No region runs
// it while it applies an entry.
package ntu
