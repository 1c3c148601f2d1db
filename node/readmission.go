package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
)

// amendments connects the node to package amend: it agrees on the next federation document with the other regions,
// and sends and receives readmission requests.
type amendments struct {
	ctx      context.Context // ends when the node closes
	cfg      *Config
	dataDir  *datadir.DataDir
	log      *slog.Logger
	document func() *federation.Document
	state    *state
	voter    *voter
	keys     *keyring

	chooser         *amend.Driver
	chooseTask      periodic.Task // runs pollChooser
	requests        *amend.Requests
	requester       *amend.Requester // nil unless the data directory has a readmission request
	readmissionTask periodic.Task    // runs requestReadmission
}

// startReadmissions starts receiving the readmission requests of other regions. If `bizra region recover` has left a
// request in the data directory, the node also sends that one until its region is readmitted.
func (n *Node) startReadmissions() error {
	n.amendments.requests = &amend.Requests{
		Region:   n.dataDir.Identity.Region,
		Document: n.Document,
		Wall:     n.cfg.Env.Wall,
		Log:      n.log,
	}
	n.closers.Add(n.amendments.requests.Serve(n.host, n.access).Close)

	request, err := n.dataDir.Readmission()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	n.amendments.requester = &amend.Requester{Request: request, Host: n.host, Access: n.access, Log: n.log}
	n.amendments.readmissionTask.Start(0, n.amendments.requestReadmission)
	return nil
}

// requestReadmission sends the region's readmission request, and returns the delay until the next call. Once the region
// is readmitted, it removes the request and ends the task.
func (a *amendments) requestReadmission() time.Duration {
	recovered, err := a.state.recoveryState()
	if err != nil {
		return time.Second // the state is not open yet
	}

	if recovered.NeedsReadmission {
		a.requester.Send(a.ctx)
		return amend.RequestInterval
	}

	if err := a.dataDir.RemoveReadmission(); err != nil {
		a.log.Warn("failed to remove the obsolete readmission request", "error", err)
	}
	return periodic.Done
}

// RequestedDocuments returns the federation documents in the readmission requests that this node has received.
func (n *Node) RequestedDocuments() []*federation.Document { return n.amendments.requests.Pending() }

// replacedByVersion returns the version of the decided federation document that moved this voter's region to other
// voters, or 0 if there is none.
func (a *amendments) replacedByVersion() int64 {
	if version := a.chooser.ReplacedBy(); version > 0 {
		return version
	}

	// A region also adopts a readmission that was requested for it on other nodes, if its ledger has the entries that
	// the readmission keeps. The rest of this function detects that case.
	own, isListed := a.document().Region(a.dataDir.Identity.Region)
	if !isListed || own.Keeps.Entries == 0 || a.cfg.Alone || !a.voter.runsRaft() {
		return 0
	}

	recovered, err := a.state.recoveryState()

	// The region was readmitted. If this ledger contains that recovery, or this voter has the new keys, it is one of
	// the region's current voters.
	keptThoseEntries := func(r documents.Recovery) bool { return r.Kept >= own.Keeps.Entries }
	if err != nil || slices.ContainsFunc(recovered.Began, keptThoseEntries) {
		return 0
	}
	if _, err := a.keys.regionKeys(); err == nil {
		return 0
	}
	return own.Generation
}

// checkNotReplaced returns an error if no new proof of this voter can ever be attested.
func (a *amendments) checkNotReplaced() error {
	version := a.replacedByVersion()
	if version == 0 || (a.cfg.Hooks.Byzantine != nil && a.cfg.Hooks.Byzantine()) {
		return nil
	}
	return fmt.Errorf("version %d of the federation document moves this region to new nodes with new keys, so "+
		"this voter no longer accepts proofs. Stop it, keep its disk, and use the region's new nodes", version)
}

// pollChooser calls [amend.Driver.Poll] on a voter, and returns the delay until the next call.
func (a *amendments) pollChooser() time.Duration {
	if r := a.voter.raft.Load(); r != nil {
		return a.chooser.Poll(a.ctx, r)
	}
	return amend.IdleInterval
}
