// Package injection is the defense against prompt injection on an agent's machine.
//
// A [Tracker] remembers where each conversation has seen addresses and words, so that the rules can tell a target that
// the user named from one that came with untrusted input. It also recognizes the passages that were reported as
// injections. When a call is held, the words around its target become an [Excerpt] in the home's [Excerpts], which a
// person may report.
//
// The package sends nothing anywhere, and decides nothing about a call. An agent may find a way to write its files.
// That can cause or prevent a question about a target, but lifts no other rule.
package injection
