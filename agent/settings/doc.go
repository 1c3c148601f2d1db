// Package settings loads the active configuration, rule layers, model backends and keys from the bizra home directory.
//
// [Settings] is immutable. [Settings.Current] returns the same value until a file changes, so it can be used on every
// call. A [Home] modifies the files. If the user has an approver key, changes take effect only once signed by that key.
// Team rules require operator signatures instead and cannot be rolled back. Per-call state is in package store.
package settings
