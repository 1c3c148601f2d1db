package attestation

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Two quorums share an honest region, so its [Lock] keeps their certificates consistent. That argument fails when
// regions join or leave, because the regions with the lock may be the ones that leave. So locks are handed over at each
// change, as in the view change of PBFT:
//
//  1. When a region has adopted the next document, it publishes its locks in a [LockReport].
//  2. Each region extends its locks to those in a quorum of reports ([HandoverCommand]). Only then may it vote again.
//
// Package consensus/amend compares the reports for step 2. "Handing over locks" in
// docs/spec/attestation.md has an example and the proof.

// LockReport has the locks that a region held after it adopted a document. They extend all its votes under earlier
// documents.
type LockReport struct {
	Region  string // its author
	Version int64  // of that document; 0 if there is no report
	// Complete is false if the region missed the previous handover. It may then lack older locks of other regions.
	Complete bool
	// Locks has a tree head for each origin. For the region itself, it is the latest that the region had sealed.
	Locks   map[string]checkpoint.TreeHead
	Pending []string // origins for which the previous handover did not finish
	// Earlier has the region's latest handovers before the previous one, oldest first.
	Earlier []PastHandover
}

// PastHandover is the state of a handover when the region adopted a later document. It has finished for all origins
// that are not pending.
type PastHandover struct {
	Pending []string `json:"pending,omitempty"`
	Version int64    `json:"version"`
}

// PastHandoversMax limits [LockReport.Earlier], and so the changes that a region can catch up on by reports alone.
const PastHandoversMax = 8

// Finished reports whether the report's author finished an earlier handover for the region origin, that is, took over
// the other regions' locks on its ledger under a version of the federation document. The version must be earlier than
// the previous one, and must list the author. A region needs no handover for its own ledger.
func (r *LockReport) Finished(version int64, origin string) bool {
	isFinished := func(h PastHandover) bool { return h.Version == version && !slices.Contains(h.Pending, origin) }
	return origin == r.Region || slices.ContainsFunc(r.Earlier, isFinished)
}

// CompleteFor reports whether the report's lock on the region origin includes the locks that other regions handed over
// at all earlier changes of the federation document.
func (r *LockReport) CompleteFor(origin string) bool {
	// For its own ledger, an honest region reports its last checkpoint, which extends all its certificates without any
	// handover.
	if origin == r.Region {
		return true
	}
	return r.Complete && !slices.Contains(r.Pending, origin)
}

// saveOwnHead stores the size and root of the region's latest checkpoint when it adopts a federation document. They go
// into its next [LockReport], the tree heads that it hands over to the other regions.
//
// The region has no lock on itself, but it may be the only honest signer of one of its certificates, and turn Byzantine
// later. For example, the initial region of a federation signs its first certificates alone.
func saveOwnHead(ex *module.Exec, unsigned *entry.UnsignedCheckpoint) error {
	sealed := checkpoint.HeadOf(unsigned.Checkpoint())
	if unsigned.OriginLine != ex.Doc.OriginLine(ex.Region.Name) {
		// The checkpoint predates the region's last recovery, so use the prefix of the ledger that the recovery kept.
		sealed = checkpoint.KeptHead(ex.Region.Keeps)
	}
	return kv.SaveVersioned(ex.ParentTx, ownHeadKey(), &sealed)
}

// ReportText returns the JSON of the [LockReport] that the region would publish now. After each change of the
// federation document, the regions hand over their locks. doc is the active document.
func (v View) ReportText(doc *federation.Document) ([]byte, error) {
	past, err := v.pastHandovers()
	if err != nil {
		return nil, err
	}

	// The report is complete if the region did the previous version's handover. Older ones are listed as "earlier".
	last := past[len(past)-1]
	complete := last.Version >= doc.Version-1
	past = slices.DeleteFunc(past, func(h PastHandover) bool { return h.Version >= doc.Version-1 })

	var earlier []byte
	if len(past) > 0 {
		list, err := json.Marshal(past)
		if err != nil {
			return nil, err
		}
		earlier = fmt.Appendf(nil, `"earlier":%s,`, list)
	}

	var locks [][]byte
	for _, origin := range doc.RegionNames() {
		lock, err := v.Lock(origin)

		// A region has no lock on itself, and reports its own last checkpoint instead.
		if err == nil && origin == v.region {
			_, err = kv.LoadVersioned(v.state, ownHeadKey(), &lock.Head)
		}
		if err != nil {
			return nil, err
		}
		if lock.Head.Size > 0 {
			locks = append(locks, fmt.Appendf(nil, `"%s":"%s"`, origin, lock.Head))
		}
	}

	// These are the origins for which the last handover did not finish.
	var pending [][]byte
	for _, origin := range last.Pending {
		pending = append(pending, pci.AppendString(nil, origin))
	}

	comma := []byte(",")
	return fmt.Appendf(nil, `{"complete":%t,%s"locks":{%s},"pending":[%s]}`,
		complete, earlier, bytes.Join(locks, comma), bytes.Join(pending, comma)), nil
}

// pastHandovers returns the region's latest handovers, oldest first: the versions of the federation document under
// which it took over other regions' locks, each with the regions for which that did not finish. The last is the current
// one, so there is at least one.
func (v View) pastHandovers() (past []PastHandover, err error) {
	_, err1 := kv.LoadVersioned(v.state, pastHandoversKey(), &past)
	version, err2 := v.lastHandoverVersion()
	pending, err3 := v.PendingOrigins()

	past = append(past, PastHandover{Version: version, Pending: pending})
	return past[max(0, len(past)-PastHandoversMax):], errors.Join(err1, err2, err3)
}

// ParseReport parses a region's lock report, as encoded by [View.ReportText], for the given version of the federation
// document. The caller must set Region in the result.
//
// The text is untrusted: locks are not recorded in the ledger, so a replay cannot verify them, and a Byzantine region
// can publish anything. ParseReport therefore rejects any report that an honest region could not have produced.
func ParseReport(version int64, text []byte) (LockReport, error) {
	var parsed struct {
		Complete bool
		Locks    map[string]string
		Pending  []string
		Earlier  []PastHandover
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return LockReport{}, err
	}
	if len(parsed.Locks) > federation.RegionsMax || len(parsed.Pending) > federation.RegionsMax {
		return LockReport{}, fmt.Errorf("found %d locks and %d pending origins, which exceeds the limit for a region",
			len(parsed.Locks), len(parsed.Pending))
	}

	isTooLarge := func(h PastHandover) bool { return len(h.Pending) > federation.RegionsMax }
	if len(parsed.Earlier) > PastHandoversMax || slices.ContainsFunc(parsed.Earlier, isTooLarge) {
		return LockReport{}, errors.New("the earlier handovers exceed the limit for a region")
	}

	locks := make(map[string]checkpoint.TreeHead, len(parsed.Locks))
	for _, origin := range slices.Sorted(maps.Keys(parsed.Locks)) {
		head, err := checkpoint.ParseTreeHead(parsed.Locks[origin])
		if err != nil {
			return LockReport{}, err
		}
		locks[origin] = head
	}
	return LockReport{
		Version: version, Complete: parsed.Complete, Locks: locks, Pending: parsed.Pending, Earlier: parsed.Earlier,
	}, nil
}

// HandoverCommand takes over the locks in a quorum of reports. After the moves, the region's locks must extend all
// those locks, except the ones on the pending origins. The region does not vote for any origin until the command is
// applied. A pending origin gets no votes until a later command covers it.
//
// The first command under a document is about all origins. Later ones change only those that are still pending.
type HandoverCommand struct {
	_        struct{} `cbor:",toarray"`
	Document int64    // version of the active federation document
	Moves    []LockMove
	Pending  []string
}

// apply performs the handover that follows a change of the federation document. It advances this region's lock on each
// other region (origin), the tree head that its votes must extend, to what a quorum has reported. An origin for which
// that fails remains pending, and gets no votes until a later command succeeds.
func (c *HandoverCommand) apply(ex *module.Exec, own Own, res *Result) (Refusal, error) {
	res.Kind = KindLocks
	if ex.Doc == nil || c.Document != ex.Doc.Version {
		return RefusedDocument, nil
	}

	taken, err1 := ViewOf(ex).HandoverDone()
	origins, err2 := ViewOf(ex).PendingOrigins()

	// The first command under a document covers all other regions. Later ones cover only those still pending.
	if !taken {
		origins = slices.DeleteFunc(ex.Doc.RegionNames(), func(name string) bool { return name == ex.Region.Name })
	}

	res.Repeated = taken && len(origins) == 0
	if err := errors.Join(err1, err2); err != nil || res.Repeated {
		return "", err
	}

	// A region that was recovered or has equivocated takes no part until it has new keys.
	if needsKeys, err := own.NeedsKeys(); err != nil || needsKeys {
		return RefusedKeys, err
	}

	if !taken {
		if err := archiveHandover(ex); err != nil {
			return "", err
		}
	}

	var pending []string
	for _, origin := range origins {
		done, err := takeOverLock(ex, c, origin)
		if err != nil {
			return "", err
		}
		if !done {
			pending = append(pending, origin)
		}
	}

	// Storing the version marks the handover as done under the active document.
	return "", errors.Join(setPending(ex, pending), kv.SaveVersioned(ex.ParentTx, []byte{keyHandover}, ex.Doc.Version))
}

// archiveHandover adds the latest handover of locks to the stored history, before the next one replaces it. The
// region's later reports list that history, so that regions that missed several federation documents can catch up.
func archiveHandover(ex *module.Exec) error {
	past, err := ViewOf(ex).pastHandovers()
	if err != nil {
		return err
	}
	return kv.SaveVersioned(ex.ParentTx, pastHandoversKey(), past)
}

// takeOverLock applies the command's move for one other region, the origin. That advances this region's lock to what a
// quorum has reported. It reports whether the handover is now finished for the origin. It is not if the command lists
// the origin as pending, or if the move's consistency proof fails.
func takeOverLock(ex *module.Exec, c *HandoverCommand, origin string) (done bool, err error) {
	if slices.Contains(c.Pending, origin) {
		return false, nil
	}

	i := slices.IndexFunc(c.Moves, func(move LockMove) bool { return move.Origin == origin })
	if i < 0 {
		return true, nil // the lock already extends the reported ones
	}

	refusal, err := moveLock(ex, &c.Moves[i])
	return refusal == "", err
}

// PendingOrigins returns the regions for which the handover is unfinished: this region could not yet extend its lock on
// their ledgers to those that the others reported. They get no votes from it.
func (v View) PendingOrigins() (origins []string, err error) {
	_, err = kv.LoadVersioned(v.state, pendingKey(), &origins)
	return origins, err
}

// setPending stores the result of [View.PendingOrigins], the regions that get no votes until the handover of locks is
// finished for them. It writes only if the list has changed.
func setPending(ex *module.Exec, origins []string) error {
	if current, err := ViewOf(ex).PendingOrigins(); err != nil || slices.Equal(current, origins) {
		return err
	}
	return kv.SaveVersioned(ex.ParentTx, pendingKey(), origins)
}

// clearPending removes a region from [View.PendingOrigins], those that get no votes until the handover of locks is
// finished for them.
func clearPending(ex *module.Exec, origin string) error {
	pending, err := ViewOf(ex).PendingOrigins()
	if err != nil {
		return err
	}
	return setPending(ex, slices.DeleteFunc(pending, func(name string) bool { return name == origin }))
}

// HandoverDone reports whether the region has done the handover under the active federation document: it has extended
// its locks to those that a quorum reported. [View.PendingOrigins] may remain.
func (v View) HandoverDone() (bool, error) {
	version, err := v.lastHandoverVersion()
	return version == v.document, err
}

// HandoverDoneFor reports whether this region may vote for the region origin under the active federation document. That
// requires the handover, which extends its lock on the origin's ledger to those that a quorum reported.
func (v View) HandoverDoneFor(origin string) (bool, error) {
	taken, err1 := v.HandoverDone()
	pending, err2 := v.PendingOrigins()
	return taken && !slices.Contains(pending, origin), errors.Join(err1, err2)
}

// lastHandoverVersion returns the version of the federation document under which the region last took over the other
// regions' locks ([HandoverCommand]).
func (v View) lastHandoverVersion() (version int64, err error) {
	version = 1 // nobody voted before the first version
	_, err = kv.LoadVersioned(v.state, []byte{keyHandover}, &version)
	return version, err
}
