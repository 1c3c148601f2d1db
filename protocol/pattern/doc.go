// Package pattern defines patterns: observations that an agent shares with other regions. A pattern puts into words
// what a neural-tensor unit (package ntu) has learned.
//
// A pattern is the payload.data of an envelope with the action pattern.elevate:
//
//	region        name of the region
//	name          1 to 128 bytes; an agent's later pattern with the same name replaces the earlier one
//	statement     1 to 2048 bytes: the pattern in words
//	session       id of the session where it was observed; "" or missing if there is none
//	belief        0 to 1, of the unit
//	entropy       0 to 1, of the unit
//	potential     belief·(1 − entropy), with an error of at most 1e-9
//	observations  1 to 1,000,000,000: number of the unit's observations so far
//
// Nodes keep the patterns with the highest impact:
//
//	impact = potential · ln(1 + observations)
//
// The potential is a belief reduced by its uncertainty. The information that n observations give about a constant grows
// only with the logarithm of n (J. Rissanen, Modeling by shortest data description, 1978). So repetition alone gives no
// high impact, and a doubtful pattern keeps a low one. The agent signs these numbers, but nobody can verify them.
//
// Between federations, patterns travel in short lists ([Fit]), without these numbers. There they are ranked by the
// number of children that report them.
//
// An injected passage is a pattern whose statement has only fingerprints. [Find] finds passages in the reports of
// people, and a [Set] recognizes them in other texts. It recognizes copies, not rewordings. Neither runs while a region
// applies an entry, so Unicode's tables do not enter the state.
//
// All functions are pure and give the same bits on every CPU. The package verifies no signature and stores
// nothing.
package pattern
