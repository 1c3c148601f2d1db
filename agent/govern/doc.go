// Package govern coordinates the decision about each call of an agent.
//
// An integration, such as package hook, translates the protocol of one kind of agent into a [policy.Call].
// [Governor.Before] takes it through three steps: package policy evaluates it, package approval resolves what only a
// person or the region can decide, and package record stores the decision. [Governor.After] records the result, and
// passes it to package injection, which rates the targets of later calls. Before and After each commit the call in one
// transaction, so it is recorded exactly once, and the log has the decision that the agent got.
//
// The package keeps the order of these steps, and says what happens if one fails. It knows no integration, and cannot
// stop an agent that hides what it does. It sees only what is reported.
package govern
