// Package pattern defines patterns: observations that an agent shares with other regions. A pattern describes in words
// what a neural-tensor unit (NTU; see package ntu) has learned.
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
// Potential is belief discounted by its uncertainty. The information that n observations provide about a constant grows
// only logarithmically with n (J. Rissanen, Modeling by shortest data description, 1978), so repetition alone cannot
// produce a high impact, and an uncertain pattern's impact stays low. The agent signs these numbers, but they cannot be
// verified.
//
// Federations exchange patterns in short lists (see [Fit]) that omit these numbers. In those lists, patterns are ranked
// by the number of children that report them.
//
// An injected passage is a pattern whose statement consists only of fingerprints. [Find] extracts passages from user
// reports, and a [Set] detects them in other text. A Set detects copies but not paraphrases. Neither runs while a
// region is applying an entry, so the state does not depend on Unicode tables.
//
// All functions are pure and produce bit-identical results on every CPU. The package does not verify signatures or
// store data.
package pattern
