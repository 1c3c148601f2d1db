// Package fate decides whether an operation may happen. It gives the operation four [Scores] in [0, 1]:
//
//	Fidelity        1 if the operation's type covers its effects, otherwise 0
//	Accountability  0.3 execution ID + 0.3 timestamp + 0.2 trace + 0.1 any metadata + 0.1 name
//	Transparency    0.7 + 0.1 type other than "unknown" + 0.1 input + 0.1 description or rationale
//	Ethics          SNR score, or 0.95 without one; ×0.5 if personal data was found,
//	                ×0.3 for toxicity, ×0.1 for a violation of ethics
//
// A [Policy] combines the scores to one number, as a product or a weighted geometric mean, and compares it with a
// threshold. The [ScoreDecision] of a refused operation lists what to change.
//
// Only the explanation of a refusal allocates memory. The package cannot know whether an operation describes itself
// correctly.
package fate
