// Package constitution defines the policy document of a federation. It says which scores a proof must reach, how much
// an agent may do, and which effects are denied or need a person's approval.
//
// People write a document in YAML. [Parse] is strict and reports every fault with its line and column. The document's
// policy hash is the digest of its canonical JSON, so it does not depend on spacing, comments or the order of fields.
// [effect.Decide] applies [Constitution.Rules], in the state machine as well as in an agent's hook.
//
// The package computes no scores and does no I/O.
package constitution
