// Package policy evaluates a call against the active rules.
//
// An [Evaluator] finds the effects of a [Call] with package guard, applies the rules of the federation, the region, the
// user and the project, and returns a [Ruling]. No layer can make the verdict of an earlier one milder. All that
// depends on state, such as the earlier calls of a conversation or the origins of its targets, comes in through
// [Facts].
//
// The package reads files that a call names, and the rules of its project. It uses neither the store nor the region,
// and writes nothing. So a ruling is not final: an approval or a limit may still decide about the call.
package policy
