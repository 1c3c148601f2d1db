// Package govern is the road of every tool call: effects, decision, approval, record.
//
// A door, such as package hook, translates the protocol of one kind of agent into a [Call]. [Governor.Before] finds the
// call's effects with package guard and decides by the rules of the constitution, which needs no node and no network.
// [Governor.After] records the result, and [Governor.End] the end of a turn. They write to the log and the outbox in
// the user's home, and [Governor.Drain] submits the outbox to a region as signed proofs.
//
// Each record in the outbox is submitted exactly once, even if processes are killed or answers are lost. The calls of a
// session keep their order, except that later ones can overtake a denial. The text of calls stays in the log on this
// machine, unless the configuration says otherwise. A proof has the effects of a call and keyed digests.
//
// No record is dropped. If the region refuses one, a small stand-in takes its place. If the region takes nothing of an
// agent, for example because it is revoked, the agent's calls are denied.
//
// The package knows no door, and cannot stop an agent that hides what it does. It sees only what a door reports.
package govern
