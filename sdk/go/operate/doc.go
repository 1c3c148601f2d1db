// Package operate administers a region: it registers agents, manages access and voters, changes rules, trades in the
// market, and approves tool calls. It keeps no state on disk.
//
// An [Action], such as [RegisterAgent] or [Buy], says what to do. An agent submits it with [Action.Submit], and an
// operator with [Operator.Do], which also adds the signatures of other operators. A denial is an error that wraps
// [ErrDenied].
//
// # Approvals
//
// An [Approver] lists the pending approvals of a region, and signs a [Decision] about a [PendingCall]. It approves only
// a call whose arguments it could display, and its signature covers their digest. It retains neither a passphrase nor
// an unlocked key. It does not decide who may approve: the region checks that, also each time an approval is used.
//
// # Prompt injections
//
// A [PassageFinder] reads the reports of prompt injections, and publishes fingerprints of the passages that they share.
// It needs the reader role. Each search reads the reports again, so those that were erased, or whose signer was
// revoked, no longer count. It stores no text, and does not evaluate whether a report is true.
package operate
