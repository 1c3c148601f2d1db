// Package settings loads the active configuration, rule layers, model backends and keys from the bizra home directory.
//
// [Settings] is immutable. [Settings.Current] returns the same value until a file changes, so it can be used on every
// call. A [Home] modifies the files. If the user has an approver key, changes take effect only once signed by that key.
// Team rules require operator signatures instead and cannot be rolled back. Per-call state is in package store.
//
// A home is the bizra home directory. A layer is one source of rules: the federation, the region, the person or the
// project. The floor is the policy that the approver signed last, which applies while the region's may be weaker.
// A machine in a team instead verifies the chain of federation documents that starts at its trust root.
package settings
