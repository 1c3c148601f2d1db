// Package injection implements the local defense against prompt injection.
//
// A [Tracker] records where addresses and words appeared in each conversation, so rules can distinguish targets the
// user specified from targets in untrusted input. It also recognizes previously reported injections. When a call
// requires approval, the text around its target is saved as an [Excerpt] in [Excerpts] for the user to report.
//
// The package transmits no data and makes no decisions. An agent that tampers with its files can trigger or suppress an
// approval prompt for a target, but cannot bypass other rules.
package injection
