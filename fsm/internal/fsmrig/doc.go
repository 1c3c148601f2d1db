// Package fsmrig drives a whole [fsm.Machine] for the tests of fsm and its modules. A [Rig] is region a of a federation
// from [fsmtest], without Raft. [AccessRig], [RefundRig], [Caller], [Trader], [Child] and [Origin] add the parties that
// some subjects need.
//
// The name of a helper says what it does. One that ends in Data builds payload.data, and one that ends in Proof returns
// a signed proof without submitting it. Submit, Apply and Must change the state, and Want only checks a result.
//
// The package imports fsm, so only external test packages can use it.
package fsmrig
