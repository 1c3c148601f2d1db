// Package lint validates rules before they are activated. It reports errors in a rules file, evaluates example calls,
// and compares new rules with a region's recorded calls.
//
// Examples use the same evaluator as real calls. If the ledger lacks data that a rule requires, a dry run reports the
// call as unknown. The package never runs or records calls, or modifies rules.
package lint
