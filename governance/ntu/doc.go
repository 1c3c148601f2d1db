// Package ntu implements the neural-tensor unit (NTU), which summarizes the recent observations of a session or an
// agent.
//
// Create a unit with [New] and add observations with [Unit.Observe]. A [Unit] stores the last w observations and three
// derived values, belief, entropy, and potential, all in the range [0, 1]. Each observation v is added to the window,
// and the state is then updated as follows:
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
// Belief is high when observations are high and are either steady or trending in one direction. Entropy is high when
// they are scattered.
//
// Units are replicated state, so results must be bit-identical on every CPU. The variance is computed from exact
// integer sums, exp with package exact, and entropy from a lookup table. An observation does not allocate and takes
// constant time regardless of the window size.
//
// # Repeated passages
//
// [FindRepeats] finds word sequences that occur in several texts. It finds exact matches only. For n words, it takes
// O(n log n) time and O(n) memory in the worst case; see docs/design/reasons.md. Regions never run
// it while applying an entry.
package ntu
