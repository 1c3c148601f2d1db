// Package governtest lets tests drive the governor as its integrations do.
//
// A [Home] is a temporary bizra home directory with its governor. [RunHook] sends it an agent CLI's events, and the
// other functions build tool calls and model requests, inspect the log and the outbox, and tamper with the files as an
// agent could. Because the package imports the governor's steps, their tests can use it only from an external test
// package, such as approval_test.
//
// The package starts no node and must not link one. Tests that need a region are in agent/integration.
package governtest
