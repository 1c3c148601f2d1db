// Package lint helps a person who writes rules, before the rules are active. It finds the mistakes in a file, evaluates
// example calls, and replays a region's recorded calls under new rules.
//
// Example calls go through the evaluator of real calls. A dry run never guesses: if the ledger lacks what a rule needs,
// the call counts as unknown. Nothing here runs a call, records one, or changes the rules.
package lint
