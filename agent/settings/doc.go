// Package settings reads what is in force in a user's home: the configuration, the layers of rules,
// the backends of models, and the keys.
//
// [Settings] is one immutable value. [Settings.Current] returns the same value until a file changes, so a service can
// ask for it at each call. A [Home] changes the files. If the user has an approver key, a change is in force only after
// that key has signed it. The rules of a team need the signatures of its operators instead, and never go back.
// Nothing here changes with a call; that is in package store.
package settings
