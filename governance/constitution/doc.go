// Package constitution parses the constitution, a federation's policy document. The constitution defines the minimum
// scores for a proof, agent quotas, and the effects that are denied or require approval.
//
// A constitution is written in YAML; start from [DefaultText]. [Parse] is strict, and reports all [Problems] with their
// lines and columns. [Constitution.PolicyHash] is the digest of the canonical JSON, so it does not depend on spacing,
// comments or the order of fields. A region, a user or a project can add stricter rules in a [Layer].
//
// The package computes no scores and does no I/O. To evaluate a call, pass the rules to [effect.Decide], as the state
// machine and an agent's hook do.
package constitution
