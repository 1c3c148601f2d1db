// Package policy evaluates tool calls against the active rules.
//
// An [Evaluator] determines the effects of a [Call] using package guard, applies the federation, region, user and
// project rules, and returns a [Ruling]. No layer can relax the verdict of an earlier layer. Stateful inputs, such as
// conversation history and target provenance, are supplied through [Facts].
//
// The shared rules are those of the federation and the region, which the region applies too. The floor is the policy
// that the user has signed, which still applies if the region's is weaker. A call's input is disclosed if the region
// receives it, and private otherwise.
//
// The package reads the project's rules and files the call references, but never writes or accesses the store or the
// region. A ruling is therefore not final: approvals and limits may still apply.
package policy
