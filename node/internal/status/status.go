// Package status reports a running node's readiness, warnings, HTTP status responses and metrics.
//
// It is read-only and never affects the ledger or voting.
package status

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// Reporter reads the parts of a node. All exported fields are required. It is safe for concurrent use.
type Reporter struct {
	Program           string // its version
	Started           time.Time
	DataDir           *datadir.DataDir
	Host              host.Host
	HTTPAddress       func() string
	Wall              func() time.Time
	Failure           func() error // why the node has stopped, or nil
	CaughtUp          func() bool  // the voter has applied everything that was committed before it started
	MaySign           func() error // see [attester.LossDetector.Check]
	State             fsm.ViewOpener
	Roster            *voters.Roster
	ReadReplica       *readreplica.Replica
	PeerManager       *p2p.PeerManager
	StatusClient      *voters.StatusClient
	Duplicates        *voters.DuplicateDetector
	Versions          *voters.Versions
	Chooser           *amend.Driver
	Router            *gossip.Router
	Liveness          *members.Service
	Voters            func() *voters.Voters  // nil on a read replica
	Mirrors           func() *follow.Mirrors // nil on a read replica, and if there are no other regions
	Attest            func() attest.MachineStatus
	KeywordSearchOnly func() bool
	LimitKey          func() *wire.LimitKeyStatus
	DirMissing        func() bool // the data directory is gone
	Logger            *slog.Logger

	// CanVouch reports whether a voter of another region can vouch for a checkpoint of this one.
	CanVouch func(ctx context.Context, voter peer.ID, point *checkpoint.Checkpoint) bool

	History       *History
	Certificates  *attester.CertificateCache
	OpenAdmission bool

	ReplacedBy func() int64 // the version of the document that gave the region to other voters, or 0
	Requests   *amend.Requests
	Requester  *amend.Requester // nil unless this node sends a readmission request

	Alarms       Alarms      // may be left empty
	TLS          *tls.Config // of the HTTP API; may be nil
	ReloadFailed atomic.Bool // the program sets it
	IndexFailed  atomic.Bool // the call index could not be opened
	vitals       pollCache[peerStatus]
	reachability pollCache[wire.VoterReachability]
	surveys      pollCache[peerStatus]
	signers      signerWatch
	policyAge    policyAge
	replicas     replicaGrants
	waits        periodic.WaitLog // owned by the caller of LogReadiness
	waitsChecked time.Time        // the same
	expiryCheck  time.Time        // the same; when logExpiries looks again
}

// nodeNames has the voters of the document and of the ledger by peer ID.
type nodeNames map[string]federation.Voter

// lookup returns the node key and the name of a peer. Only voters have names here.
func (d nodeNames) lookup(id string) (key, name string) {
	if p, err := peer.Decode(id); err == nil {
		if k, err := p2p.NodeKey(p); err == nil {
			key = k.String()
		}
	}
	return key, d[id].Name
}

// voterStatus returns the status of a voter as far as the names know it.
func (d nodeNames) voterStatus(id, suffrage string) wire.VoterStatus {
	key, name := d.lookup(id)
	return wire.VoterStatus{
		Name:      name,
		NodeKey:   key,
		PeerID:    id,
		Suffrage:  suffrage,
		Addresses: append([]string{}, d[id].Addresses...),
	}
}

// listedBreakersMax limits the size of a status. The metric counts all open breakers.
const listedBreakersMax = 100

func (rp *Reporter) openBreakers() (names []string, err error) {
	err = rp.readIfOpen(func(v *fsm.View) (err error) {
		names, err = v.Accounting().OpenBreakers(rp.Wall().UnixMilli())
		return err
	})
	return names, err
}

func (rp *Reporter) listOftenDenied() (names []string, err error) {
	err = rp.readIfOpen(func(v *fsm.View) (err error) {
		names, err = v.Accounting().FrequentlyDenied(rp.Wall().UnixMilli())
		return err
	})
	return names[:min(len(names), listedBreakersMax)], err
}

// recordGaps returns the machines whose records are missing, with the gaps that are neither too new nor too old to
// report.
func (rp *Reporter) recordGaps() (machines []outcome.Numbering, err error) {
	err = rp.readIfOpen(func(v *fsm.View) (err error) {
		machines, err = v.Accounting().ReportedGaps(outcome.Time(time.Now().UnixMilli()), wire.MachinesMax)
		return err
	})
	return machines, err
}

// Status returns the node's status as it sees it.
func (rp *Reporter) Status() (*wire.Status, error) {
	doc := rp.activeDocument()
	digest := doc.Digest()
	key := federation.Key(rp.DataDir.NodeKey.Public())
	status := &wire.Status{
		Program:    rp.Program,
		Federation: doc.Name,
		Region:     rp.DataDir.Identity.Region,
		Node:       cmp.Or(rp.Roster.Name(rp.Roster.Self), rp.DataDir.Identity.Name),
		NodeKey:    key.String(),
		PeerID:     rp.Host.ID().String(),
		Role:       wire.RoleReadReplica,
		Addresses:  p2p.FullAddresses(rp.Host),
		HTTP:       rp.HTTPAddress(),
		Started:    rp.Started.UTC().Format(time.RFC3339),
		Voters:     []wire.VoterStatus{},
		Document: wire.DocumentStatus{
			Version:    doc.Version,
			Digest:     hex.EncodeToString(digest[:]),
			PolicyHash: doc.PolicyHash(),
			EndedBy:    cmp.Or(rp.Chooser.EndedBy(), rp.ReplacedBy()),
		},
	}

	status.ReasonCode, status.Reason = rp.NotReady()
	status.Ready = status.ReasonCode == ""
	status.ReloadFailed = rp.ReloadFailed.Load()
	status.IndexFailed = rp.IndexFailed.Load()
	status.PortPressure = p2p.PressureOf(rp.Host).Fullest
	status.KeywordSearchOnly = rp.KeywordSearchOnly()
	status.LimitKey = rp.LimitKey()
	status.Expiries = rp.listExpiries()

	names := nodeNames(rp.Roster.ByID())
	if r := rp.Roster.Raft(); r != nil {
		st := r.Status()
		status.Role = wire.RoleVoter
		status.Removed = rp.Roster.Removed(r)
		leader, _ := names.lookup(string(st.Leader))
		status.Raft = wire.RaftStatus{
			State:        strings.ToLower(st.Role),
			Term:         st.Term,
			Leader:       leader,
			LastIndex:    st.LastIndex,
			CommitIndex:  st.CommitIndex,
			AppliedIndex: st.AppliedIndex,
			Receiving:    st.Receiving,
		}
		status.Voters = rp.voterStatus(names, st, status.Removed)
		if st.Free != nil {
			status.Disk = &wire.DiskStatus{
				FreeBytes: st.Free.Bytes,
				FreeFiles: st.Free.Files,
				MinBytes:  st.DiskFreeMin,
				Low:       st.DiskLow,
			}
		}
	} else {
		status.Raft.State = "none"
		for _, id := range rp.Roster.Listed() {
			status.Voters = append(status.Voters, names.voterStatus(id.String(), wire.RoleVoter))
		}
	}

	status.Regions = rp.Regions()
	status.Duplicates = rp.listTwins()

	var err1, err2, err3, err4 error
	status.StateVersion, err1 = rp.Versions.Status()
	status.OpenBreakers, err2 = rp.openBreakers()
	status.OpenBreakers = status.OpenBreakers[:min(len(status.OpenBreakers), listedBreakersMax)]
	status.Gaps, err3 = rp.recordGaps()
	status.FrequentlyDenied, err4 = rp.listOftenDenied()
	return status, errors.Join(err1, err2, err3, err4, rp.addPolicyStatus(&status.Document, doc),
		rp.addLedgerStatus(&status.Ledger), rp.addAttestationStatus(status), rp.addRecoveryStatus(status))
}

// voterStatus lists the nodes in Raft's configuration, and then the voters that have not joined it yet, so that an
// operator can replace one that never does. The leader adds why a change is not done.
func (rp *Reporter) voterStatus(names nodeNames, st region.ReplicaStatus, removed bool) []wire.VoterStatus {
	retired := rp.Roster.Changes().Retired
	list := []wire.VoterStatus{}
	for _, srv := range st.Servers {
		if removed && string(srv.ID) == rp.Host.ID().String() {
			continue // this voter may never receive the Raft configuration that removes it
		}
		v := names.voterStatus(string(srv.ID), strings.ToLower(srv.Suffrage.String()))
		v.Leader = srv.ID == st.Leader
		v.Leaving = slices.ContainsFunc(retired, func(id peer.ID) bool { return id.String() == v.PeerID })
		if v.Leaving && v.Name == "" {
			v.Name = rp.formerName(v.NodeKey)
		}
		if v.PeerID == rp.Host.ID().String() {
			v.WriteMillis = st.WriteTime.Milliseconds()
			v.KeptTexts = st.KeptTexts
			v.AttachmentsDamaged = st.AttachmentDamage != nil
			v.ErasedThrough = &st.ErasedThrough
			v.StateDamage = st.StateDamage
		}
		list = append(list, v)
	}

	voters := rp.Voters()
	if voters == nil {
		return list
	}

	for _, id := range rp.Roster.Listed() {
		if !slices.ContainsFunc(list, func(v wire.VoterStatus) bool { return v.PeerID == id.String() }) {
			list = append(list, names.voterStatus(id.String(), wire.SuffrageAwaited))
		}
	}

	for i := range list {
		list[i].Detail = voters.LastFailure(raft.ServerID(list[i].PeerID))
	}
	return list
}

// formerName returns the name of a voter that joined by invitation and has been removed. Only its grant still has that.
func (rp *Reporter) formerName(nodeKey string) string {
	key, err := federation.ParseKey(nodeKey)
	if err != nil {
		return ""
	}

	granted, err := fsm.Query(rp.State, func(v *fsm.View) (*grant.Grant, error) { return v.Registry().GrantByKey(key) })
	if err != nil {
		return connect.Fingerprint(key)
	}
	return granted.Name
}

func (rp *Reporter) addLedgerStatus(l *wire.LedgerStatus) error {
	return rp.readIfOpen(func(v *fsm.View) error {
		if unsigned, err := v.CheckpointAt(v.CheckpointCount() - 1); err == nil {
			l.Checkpoint = checkpointStatus(unsigned)
		}
		all, err := readindex.PrefixOf(v, 0)
		if err != nil || all.Total == 0 {
			return err
		}
		l.Size = all.Total
		l.Root = hex.EncodeToString(all.Root[:])
		l.LogTime = outcome.Time(v.LogTimeMillis())
		addLogTimeAhead(l, v, rp.Wall())

		horizon := v.HorizonStatus()
		l.Horizon = horizon.Entry
		l.HorizonWaitsUntil = outcome.Time(horizon.WaitsUntilMillis)
		if horizon.FloorMillis > rp.Wall().UnixMilli() {
			l.RefusesUntil = outcome.Time(horizon.FloorMillis)
		}
		l.First, err = v.Ledger().First()
		return err
	})
}

// readIfOpen calls fn with the node's state, unless the state is being replaced.
func (rp *Reporter) readIfOpen(fn func(*fsm.View) error) error {
	err := fsm.WithView(rp.State, fn)
	if errors.Is(err, fsm.ErrNoState) {
		return nil
	}
	return err
}

// activeDocument returns the active federation document in this node's state or, before the first entry, the data
// directory's.
func (rp *Reporter) activeDocument() *federation.Document {
	d, err := fsm.Query(rp.State, (*fsm.View).Document)
	if err != nil {
		return rp.Roster.Document()
	}
	return d
}

const (
	probeTTL      = 2 * time.Second // before the other voters are probed again
	vitalsTimeout = time.Second
)

// pollCache has the last results of asking all other voters for something. They are only asked when somebody wants to
// know.
type pollCache[T any] struct {
	init sync.Once
	lock chan struct{} // held while asking; waiting for a sync.Mutex would stop synctest's virtual time
	at   time.Time
	last []T

	epoch string // of last; see [Reporter.raftEpoch]
}

// raftEpoch changes with Raft's leader and configuration. A voter that was silent before a promotion or an election has
// often taken part in it, so older results of a [pollCache] no longer count.
func (rp *Reporter) raftEpoch() string {
	r := rp.Roster.Raft()
	if r == nil {
		return ""
	}

	status := r.Status()
	return fmt.Sprint(status.Leader, status.Servers)
}

// run calls ask for all voters at the same time, unless that was done a moment ago in the same epoch.
func (p *pollCache[T]) run(ctx context.Context, epoch string, voters []peer.ID, ask func(peer.ID) T) []T {
	p.init.Do(func() { p.lock = make(chan struct{}, 1) })
	p.lock <- struct{}{}
	defer func() { <-p.lock }()

	if time.Since(p.at) < probeTTL && epoch == p.epoch {
		return p.last
	}

	results := make([]T, len(voters))
	var asking sync.WaitGroup
	for i, id := range voters {
		asking.Go(func() { results[i] = ask(id) })
	}

	asking.Wait()
	if ctx.Err() == nil {
		p.at = time.Now()
		p.last = results
		p.epoch = epoch
	}
	return results
}

// Reachability tests the connections between this node and the other voters, in both directions.
func (rp *Reporter) Reachability(ctx context.Context) *wire.Reachability {
	names := rp.Roster.ByID()
	voters := rp.reachability.run(ctx, "", rp.Roster.OtherListed(), func(p peer.ID) wire.VoterReachability {
		v := wire.VoterReachability{PeerID: p.String(), Name: names[p.String()].Name}
		var outbound sync.WaitGroup
		outbound.Go(func() { v.To = probeVoter(ctx, p, rp.PeerManager.ProbeAddresses(p)) })
		r, err := rp.StatusClient.Probe(ctx, p)
		v.From = wire.ProbeResult{Address: r.Address, Fault: r.Fault}
		if err != nil {
			v.From = skippedProbeResult(err)
		}
		outbound.Wait()
		return v
	})

	return &wire.Reachability{Voters: voters}
}

// skippedProbeResult returns the result of a connection that a voter has not tried, because the request to it failed.
func skippedProbeResult(err error) wire.ProbeResult {
	result := wire.ProbeResult{Fault: "the probe request failed: " + err.Error(), Cause: wire.ProbeNotAsked}
	if errors.Is(err, p2p.ErrCallRefused) {
		result.Cause = wire.ProbeDenied
	}
	return result
}

// probeVoter tries a new connection to a voter.
func probeVoter(ctx context.Context, p peer.ID, addresses []string) wire.ProbeResult {
	address, err := p2p.Probe(ctx, p, addresses)

	// QUIC waits at a closed port until the time is up, which hides that TCP was refused at once. Only that refusal
	// tells a stopped node from a broken network. A refusal on loopback says nothing about another machine.
	tcp := slices.DeleteFunc(slices.Clone(addresses), func(a string) bool {
		misleads := p2p.OnLoopback([]string{a}) && !p2p.OnLoopback(addresses)
		return misleads || !strings.Contains(a, "/tcp/")
	})
	if err != nil && len(tcp) > 0 && len(tcp) < len(addresses) {
		address, err = p2p.Probe(ctx, p, tcp)
	}

	if err == nil {
		return wire.ProbeResult{Address: address}
	}

	result := wire.ProbeResult{Fault: err.Error()}
	switch {
	case errors.Is(err, p2p.ErrPortClosed):
		result.Cause = wire.ProbePortClosed
	case errors.Is(err, p2p.ErrNoAddress):
		result.Cause = wire.ProbeNoAddress
	case errors.Is(err, p2p.ErrWrongPeer):
		result.Cause = wire.ProbeWrongPeer
	}
	return result
}

// peerStatus is what another voter says about itself.
type peerStatus struct {
	peer               peer.ID
	*voters.NodeStatus               // nil if the voter does not respond
	ahead              time.Duration // how far its clock is ahead; 0 without a clock
	isSurveyed         bool          // another voter has just asked it for this read replica
}

// hasClock reports whether the voter has told its time. It does not tell a voter that was removed.
func (v peerStatus) hasClock() bool { return v.NodeStatus != nil && v.ClockMillis != 0 }

func (v peerStatus) hasSurvey() bool { return v.NodeStatus != nil && v.Survey != nil }

// diskStatus returns what a voter that has responded says about its disk, or nil.
func (v peerStatus) diskStatus() *wire.DiskStatus {
	if v.Disk == nil {
		return nil
	}
	return &wire.DiskStatus{
		FreeBytes: v.Disk.FreeBytes,
		FreeFiles: v.Disk.FreeFiles,
		MinBytes:  v.Disk.MinBytes,
		Low:       v.DiskLow,
		FullOn:    v.Disk.FullOn,
	}
}

// addVoterStatus adds the status of the other voters to this node's. A read replica need not reach them all, so it
// calls a voter silent only if a survey or the leader's summary does.
func (rp *Reporter) addVoterStatus(s *wire.Status, vitals []peerStatus) {
	votes := s.Role == wire.RoleVoter
	ahead, _ := clockAhead(vitals, votes)
	s.ClockMillis = ahead.Milliseconds()

	// The age of a checkpoint is measured with this node's clock, which may be fast.
	s.Attestation.WaitingMillis = max(0, s.Attestation.WaitingMillis-max(0, s.ClockMillis))

	for _, is := range vitals {
		i := slices.IndexFunc(s.Voters, func(v wire.VoterStatus) bool { return v.PeerID == is.peer.String() })
		if i >= 0 {
			v := &s.Voters[i]
			isReportedDown := is.isSurveyed || stateOf(new(rp.Liveness.Neighbor(is.peer))) == wire.NodeDown
			v.Silent = is.NodeStatus == nil && (votes || isReportedDown)
			if is.NodeStatus != nil {
				v.ClockMillis = is.ahead.Milliseconds()
				v.Term = is.Term
				v.Entries = is.Entries
				v.Disk = is.diskStatus()
				v.WriteMillis = is.WriteMillis
				v.Retention = is.Retention
				v.KeptTexts = is.KeptTexts
				v.AttachmentsDamaged = is.AttachmentsDamaged
				v.ErasedThrough = is.ErasedThrough
				v.StateDamage = is.StateDamage
				v.BehindMillis = rp.ageOfEntry(is.Entries)
			}
		}
	}
}

// ageOfEntry returns how many milliseconds ago an entry was made, or 0 if this node does not have it.
func (rp *Reporter) ageOfEntry(index int64) int64 {
	age, _ := fsm.Query(rp.State, func(v *fsm.View) (int64, error) { return entryAge(v, index, rp.Wall()) }) // or 0
	return age
}

// entryAge returns how many milliseconds before now an entry was made.
func entryAge(v *fsm.View, index int64, now time.Time) (int64, error) {
	// A pruned entry is at least as old as the first one.
	first, err := v.Ledger().First()
	if err != nil {
		return 0, err
	}

	found, err := v.Entry(max(index, first))
	if err != nil {
		return 0, err
	}
	return max(0, now.UnixMilli()-found.ClockMillis()), nil
}

// fetchPeerStatusesIfVoter asks the other voters, if this node is a voter.
func (rp *Reporter) fetchPeerStatusesIfVoter(ctx context.Context) []peerStatus {
	if rp.Roster.Raft() == nil {
		return nil
	}
	return rp.fetchPeerStatuses(ctx)
}

// fetchPeerStatuses asks the other voters to which this node is connected.
func (rp *Reporter) fetchPeerStatuses(ctx context.Context) []peerStatus {
	ask := func(p peer.ID) peerStatus { return rp.fetchPeerStatus(ctx, p, voters.SurveyNone) }
	return rp.vitals.run(ctx, rp.raftEpoch(), rp.Roster.OtherListed(), ask)
}

// fetchPeerStatus returns at once if there is no connection to the voter. Raft connects again as soon as it can.
func (rp *Reporter) fetchPeerStatus(ctx context.Context, p peer.ID, scope voters.SurveyScope) peerStatus {
	if !p2p.Connected(rp.Host, p) {
		return peerStatus{peer: p}
	}

	timeout := vitalsTimeout
	if scope == voters.SurveyAll {
		timeout += vitalsTimeout // the voter may have to wait for a frozen one
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	began := time.Now()
	wall := rp.Wall()
	s, err := rp.StatusClient.StatusWithSurvey(ctx, p, scope)
	if err != nil {
		return peerStatus{peer: p}
	}

	told := peerStatus{peer: p, NodeStatus: s}
	if told.hasClock() {
		told.ahead = time.UnixMilli(s.ClockMillis).Sub(wall.Add(time.Since(began) / 2).Round(0))
	}
	return told
}
