// Package govern coordinates the evaluation and recording of an agent's tool calls.
//
// An integration, such as package hook, translates an agent's protocol into a [policy.Call]. [Governor.Before]
// evaluates the call (package policy), resolves approvals and limits (package approval), and stores the decision
// (package record). [Governor.After] records the result and passes it to package injection, which rates the targets of
// later calls. Each method stores its record in a single transaction, so a call is recorded exactly once, with the
// decision the agent received.
//
// A fault is a failure of bizra itself, such as a full disk. A call is submitted ahead if the region commits it before
// it runs.
//
// The package defines the order of these steps and how failures are handled. It sees only reported calls, so it cannot
// stop an agent that conceals its actions. The tests of each step are in its package, and those that need a region are
// in agent/integration.
package govern
