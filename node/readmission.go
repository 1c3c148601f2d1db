package node

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/federation"
)

// startReadmissions receives the readmission requests of other regions. If `bizra region recover` has left one in the
// data directory, the node sends that until its region is readmitted.
func (n *Node) startReadmissions() error {
	n.requests = &amend.Requests{
		Region:   n.dataDir.Identity.Region,
		Document: n.Document,
		Wall:     n.cfg.Env.Wall,
		Log:      n.log,
	}
	n.closers.Add(n.requests.Serve(n.host, n.access).Close)

	request, err := n.dataDir.Readmission()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	n.requester = &amend.Requester{Request: request, Host: n.host, Access: n.access, Log: n.log}
	n.readmissionTask.Start(0, n.requestReadmission)
	return nil
}

// requestReadmission sends the region's request, and returns the delay until the next call.
func (n *Node) requestReadmission() time.Duration {
	recovered, err := n.recoveryState()
	if err != nil {
		return time.Second // the state is not open yet
	}

	if recovered.NeedsReadmission {
		n.requester.Send(n.ctx)
		return amend.RequestInterval
	}

	if err := n.dataDir.RemoveReadmission(); err != nil {
		n.log.Warn("failed to remove the obsolete readmission request", "error", err)
	}
	return periodic.Done
}

// RequestedDocuments returns the federation documents with which other regions ask this node for their readmission.
func (n *Node) RequestedDocuments() []*federation.Document { return n.requests.Pending() }

func (n *Node) recoveryState() (documents.RecoveryState, error) {
	return fsm.Query(n.state, func(v *fsm.View) (documents.RecoveryState, error) { return v.Documents().Recovery() })
}

// replacedBy returns the version of the decided document that gave this voter's region to other voters, or 0.
func (n *Node) replacedBy() int64 {
	if version := n.chooser.ReplacedBy(); version > 0 {
		return version
	}

	// A region also adopts a readmission that was requested elsewhere, if its ledger has the kept entries. Then it has
	// neither that recovery in its ledger, nor the new keys.
	own, listed := n.Document().Region(n.dataDir.Identity.Region)
	if !listed || own.Keeps.Entries == 0 || n.cfg.Alone || !n.runsRaft() {
		return 0
	}

	recovered, err := n.recoveryState()
	beganIt := func(r documents.Recovery) bool { return r.Kept >= own.Keeps.Entries }
	if err != nil || slices.ContainsFunc(recovered.Began, beganIt) {
		return 0
	}
	if _, err := n.regionKeys(); err == nil {
		return 0
	}
	return own.Generation
}

// checkNotReplaced returns an error if no new proof of this voter can ever be attested.
func (n *Node) checkNotReplaced() error {
	version := n.replacedBy()
	if version == 0 || (n.cfg.Hooks.Byzantine != nil && n.cfg.Hooks.Byzantine()) {
		return nil
	}
	return fmt.Errorf("version %d of the federation document moves this region to new nodes with new keys, so "+
		"this voter no longer accepts proofs. Stop it, keep its disk, and use the region's new nodes", version)
}

// operatorsOnly implements [api.Config.OperatorsOnly].
func (n *Node) operatorsOnly() (bool, error) {
	recovered, err := n.recoveryState()
	return recovered.OperatorsOnly, apiError(err)
}
