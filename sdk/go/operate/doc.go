// Package operate administers a region: it registers agents, manages access and voters, changes rules, trades in the
// market, and approves tool calls. It keeps no state on disk.
//
// An [Action], such as [RegisterAgent] or [Buy], describes an operation. Agents submit it with [Action.Submit].
// Operators use [Operator.Do], which also adds other operators' signatures. A denial is returned as an error that wraps
// [ErrDenied].
//
// # Approvals
//
// An [Approver] lists a region's pending approvals and signs a [Decision] on a [PendingCall]. It approves only calls
// whose arguments it can display, and its signature covers their digest. It retains neither passphrases nor unlocked
// keys. The region, not the Approver, checks who may approve, and repeats the check each time an approval is used.
//
// # Prompt injections
//
// A [PassageFinder] reads prompt injection reports and publishes fingerprints of the passages they have in common. It
// requires the reader role. Each search rereads the reports, so erased reports and reports from revoked signers are
// excluded. It stores no text and does not evaluate whether a report is accurate.
package operate
