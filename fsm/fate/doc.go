// Package fate decides whether an operation may happen. It gives the operation four [Scores] in [0, 1]:
//
//	Fidelity        0.7 without a declared intent; otherwise 0.7 + 0.3·(share of the intent's
//	                distinct words that also occur in the operation's name)
//	Accountability  0.3 execution ID + 0.3 timestamp + 0.2 trace + 0.1 any metadata + 0.1 name
//	Transparency    0.7 + 0.1 type other than "unknown" + 0.1 input + 0.1 description or rationale
//	Ethics          SNR score, or 0.95 without one; ×0.5 if personal data was found,
//	                ×0.3 for toxicity, ×0.1 for a violation of ethics
//
// Fidelity can compare the operation's effects with its type instead ([Operation.ByEffects]): 1 if the type covers
// them, otherwise 0.
//
// A [Policy] combines the scores to one number, as a product or a weighted geometric mean, and compares it with a
// threshold. The [ScoreDecision] of a refused operation lists what to change.
//
// Words are separated by white space or `_` and compared in lower case. The package has its own copy of the Unicode
// 15.0 tables, so that replicas built with different Go releases agree.
//
// Only the explanation of a refusal allocates memory. The package cannot know whether an operation describes itself
// correctly.
package fate
