// Package injection is the side of injected passages that is on an agent's machine.
//
// [Recent] has the newest outside prose, in memory only. When a call is held, the words around its target become an
// [Excerpt] in the home's [Excerpts], which a person may report. A [Matcher] recognizes the passages that the region
// knows, and those that this machine's own reports share.
//
// The package sends nothing anywhere, and decides nothing about a call. An agent may find a way to write its files.
// That can cause or prevent a pattern's question, but lifts no rule.
package injection
