// Package govern decides about each call of a tool or a model, and records it.
//
// An integration, such as package hook, translates the protocol of one kind of agent into a [Call]. [Governor.Before]
// finds the call's effects with package guard and decides by the rules of the constitution, which needs no node and no
// network. [Governor.After] records the result, and [Governor.End] the end of a turn. Before and After each commit one
// transaction, so a call is recorded exactly once, and the log has the answer that the agent got.
//
// Four packages do the rest. Package settings says what is in force, store keeps what changes with a call, outbox
// submits the records, and approval has the calls that wait for a person. The text of calls stays on this machine,
// unless the configuration or the constitution says otherwise. A proof has the effects of a call and keyed digests.
//
// The package knows no integration, and cannot stop an agent that hides what it does. It sees only what is reported.
package govern
