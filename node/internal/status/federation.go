package status

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// alarmsMax limits the stored alarms. The oldest is dropped first.
const alarmsMax = 256

// Alarms stores the alarms that stay true, such as contradicting certificates. The status of attestation has the
// others.
type Alarms struct {
	mu   sync.Mutex
	list []wire.AlarmEvent
}

// Raise stores an alarm if it stays true.
func (a *Alarms) Raise(of attest.Alarm) {
	if of.Kind != attest.AlarmCertificate && of.Kind != attest.AlarmForked {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list = slices.DeleteFunc(a.list, func(was wire.AlarmEvent) bool {
		return was.Kind == string(of.Kind) && was.Region == of.Region
	})
	a.list = append(a.list, wire.AlarmEvent{Kind: string(of.Kind), Region: of.Region, Detail: of.Detail})
	a.list = a.list[max(0, len(a.list)-alarmsMax):]
}

// all returns the stored alarms and those that are true now.
func (a *Alarms) all(st *attest.MachineStatus) []wire.AlarmEvent {
	a.mu.Lock()
	list := slices.Clone(a.list)
	a.mu.Unlock()
	for i := range st.Regions {
		r := &st.Regions[i]
		for _, one := range []wire.AlarmEvent{
			{Kind: wire.AlarmRefused, Detail: r.Refuses},
			{Kind: wire.AlarmRefuses, Detail: r.Refused},
			{Kind: wire.AlarmDiverged, Detail: r.Diverged},
		} {
			if one.Detail != "" {
				one.Region = r.Region
				list = append(list, one)
			}
		}

		if r.Evidence {
			list = append(list, wire.AlarmEvent{Kind: wire.AlarmEvidence, Region: r.Region, Detail: evidenceText})
		}
	}

	return list
}

const evidenceText = "it signed two conflicting statements: " +
	"it cannot vote or receive votes until it has new keys; its earlier certificates remain valid"

// EventSnapshot returns what event streams report besides receipts.
func (rp *Reporter) EventSnapshot() (*wire.EventSnapshot, error) {
	st := rp.Attest()
	o := &wire.EventSnapshot{Alarms: rp.Alarms.all(&st)}
	if local := rp.localStatus(); local != nil {
		o.Local = *local
	}

	for i := range st.Regions {
		if r := &st.Regions[i]; r.Certified > 0 && r.Region != rp.DataDir.Identity.Region {
			o.Attested = append(o.Attested, wire.CertificateEvent{Region: r.Region, Size: r.Certified})
		}
	}

	size, err := fsm.Query(rp.State, (*fsm.View).CertifiedSize)
	if err != nil {
		return nil, err
	}
	if size > 0 {
		o.Attested = append(o.Attested, wire.CertificateEvent{Region: rp.DataDir.Identity.Region, Size: size})
	}

	slices.SortFunc(o.Attested, func(x, y wire.CertificateEvent) int { return strings.Compare(x.Region, y.Region) })
	return o, nil
}

// localStatus reports whether other regions can be reached. It returns nil if there is only one region.
func (rp *Reporter) localStatus() *wire.LocalEvent {
	if len(rp.Roster.Document().Regions) < 2 {
		return nil
	}
	st := rp.Router.LocalOnly()
	return &wire.LocalEvent{Local: st.Local, Since: formatTime(st.Since)}
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

func formatUnixMillis(millis int64) string {
	if millis == 0 {
		return ""
	}
	return formatTime(time.UnixMilli(millis))
}

// addAttestationStatus adds how much of this region's ledger is certified, and the information about other regions.
func (rp *Reporter) addAttestationStatus(status *wire.Status) error {
	slices.SortFunc(status.Regions, func(x, y wire.RegionStatus) int { return strings.Compare(x.Region, y.Region) })
	st := rp.Attest()
	attestation := &status.Attestation
	attestation.Needed = st.CosignaturesNeeded

	// Read replicas never sign, so only a voter can lack its keys.
	isVoter := rp.Roster.Raft() != nil
	if _, err := rp.DataDir.RegionKeys(rp.Roster.Document()); isVoter && err != nil {
		attestation.Unsigned = err.Error()
	} else if isVoter && rp.DataDir.KeysInAgent(rp.Roster.Document()) {
		// Only signing shows whether the SSH agent works.
		attestation.Unsigned = st.Unsigned
	}

	status.Local = rp.localStatus()
	for i := range st.Regions {
		r := &st.Regions[i]
		if r.Region == rp.DataDir.Identity.Region {
			attestation.Evidence = r.Evidence
			continue
		}
		if r.Missing > 0 {
			attestation.Missing = append(attestation.Missing, r.Region)
		}

		of := regionStatusOf(status, r.Region)
		of.Voted = r.Voted
		of.Attested = r.Certified
		of.Waiting = r.Waiting
		of.Missing = r.Missing
		of.Refuses = r.Refuses
		of.Refusal = r.Refused
		of.Unproven = of.Unproven || r.Refused == certificate.RefusedUnproven
		if !of.Unproven {
			of.Diverged = r.Diverged
		}
		of.Evidence = r.Evidence
	}

	for _, heard := range rp.Router.LocalOnly().Regions {
		if _, known := rp.Roster.Document().Region(heard.Region); known && heard.Region != rp.DataDir.Identity.Region {
			of := regionStatusOf(status, heard.Region)
			of.LastSeen = formatTime(heard.Heard)
			of.Connected = heard.Connected
		}
	}

	for i := range status.Regions {
		if certified := rp.Certificates.Checkpoint(status.Regions[i].Region); certified != nil {
			setCertificate(&status.Regions[i], certified)
		}
	}

	markSilent(status, time.Now())
	addSigners(status, &voters.Signers{NotSigning: rp.signers.listNotSigning()}) // only the leader has any
	return rp.readIfOpen(func(v *fsm.View) error {
		if err := addAttested(v, status, isVoter); err != nil {
			return err
		}
		return addWaitingAge(v, attestation, rp.Wall())
	})
}

// addWaitingAge adds the age of the oldest checkpoint without a certificate. It takes the time of that checkpoint's
// last entry by the leader's clock, because the checkpoint has only log time, which can be ahead.
func addWaitingAge(v *fsm.View, attestation *wire.AttestationStatus, now time.Time) error {
	if attestation.Waiting == 0 {
		return nil
	}

	last := attestation.Attested
	switch oldest, err := v.CheckpointAt(v.CheckpointCount() - attestation.Waiting); {
	case err == nil:
		last = oldest.Size - 1
	case !errors.Is(err, fsm.ErrNotFound) && !errors.Is(err, merkle.ErrPruned):
		return err
	}

	var err error
	attestation.WaitingMillis, err = entryAge(v, last, now)
	return err
}

func setCertificate(region *wire.RegionStatus, certified *checkpoint.Checkpoint) {
	region.Certificate = checkpoint.HeadOf(certified).String()
	region.CertificateVersion = certified.Document
}

// addAttested adds what the ledger says about attestation: missing keys, pending regions and the latest certificate.
func addAttested(v *fsm.View, status *wire.Status, isVoter bool) error {
	attestation := &status.Attestation
	needs, err := v.Documents().NeedsKeys()
	if err != nil {
		return err
	}
	if isVoter && needs {
		attestation.Unsigned = "it was recovered or there is evidence against it, so it will not sign " +
			"anything until the other regions have readmitted it"
	}

	if isVoter {
		if err := addLocks(v, status.Regions); err != nil {
			return err
		}
	}

	next, err := v.Attestation().CertifiedCheckpointCount()
	attestation.Waiting = v.CheckpointCount() - next
	if err != nil || next == 0 {
		return err
	}

	unsigned, err := v.CheckpointAt(next - 1)
	if err == nil {
		attestation.Attested = unsigned.Size
		attestation.Root = hex.EncodeToString(unsigned.Root[:])
		attestation.Time = outcome.Time(unsigned.TimeMillis)
	}
	return err
}

const (
	silentAfter      = 30 * time.Second
	digestsMissedMax = 3
)

// markSilent marks the regions that are not connected and have sent nothing recently.
func markSilent(s *wire.Status, now time.Time) {
	limit := silentAfter

	// Without a connection to another region, a read replica learns of it only from its digests.
	if s.Role == wire.RoleReadReplica {
		limit = digestsMissedMax * gossip.DigestInterval(len(s.Regions)+1)
	}

	recent := func(text string) bool {
		at, err := time.Parse(time.RFC3339, text)
		return err == nil && now.Sub(at) <= limit
	}
	for i := range s.Regions {
		r := &s.Regions[i]

		// A node that has just started may not have received anything yet.
		noContact := r.Connected == 0 && !recent(r.LastSeen)
		r.NotSeenYet = noContact && recent(s.Started)
		r.Silent = noContact && !r.NotSeenYet
	}
}

// addLocks adds this region's lock on each other region, and whether it is pending or frozen.
func addLocks(v *fsm.View, regions []wire.RegionStatus) error {
	if size, err := v.Ledger().Size(); err != nil || size == 0 { // the region is not bootstrapped yet
		return err
	}

	doc, err := v.Document()
	if err != nil {
		return err
	}

	for i := range regions {
		taken, err1 := v.Attestation().HandoverDoneFor(regions[i].Region)
		lock, err2 := v.Attestation().Lock(regions[i].Region)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}

		regions[i].Pending = !taken
		regions[i].Lock = lock.Head.String()
		regions[i].Frozen = lock.FrozenUnder == doc.Version
	}

	return nil
}

// regionStatusOf returns the status of a region, and adds one if there is none.
func regionStatusOf(s *wire.Status, name string) *wire.RegionStatus {
	at, found := slices.BinarySearchFunc(s.Regions, name, func(r wire.RegionStatus, name string) int {
		return strings.Compare(r.Region, name)
	})
	if !found {
		s.Regions = slices.Insert(s.Regions, at, wire.RegionStatus{
			Region: name,
			Reason: "only voters replay the ledgers of other regions",
		})
	}
	return &s.Regions[at]
}

// Peers lists the peers that the node knows from connections and from gossip.
func (rp *Reporter) Peers() *wire.Peers {
	list := &wire.Peers{
		Peers:   rp.mergePeers(rp.PeerManager.Peers(), rp.Liveness.Peers()),
		Regions: []wire.RegionPeers{},
	}
	for _, r := range rp.Liveness.Regions() {
		list.Regions = append(list.Regions, wire.RegionPeers{
			Region:  r.Name,
			Alive:   r.Alive,
			Suspect: r.Suspect,
			Left:    r.Left,
			Seen:    formatUnixMillis(r.SeenMillis),
		})
	}

	return list
}

// mergePeers joins what connections and gossip say about peers.
func (rp *Reporter) mergePeers(linked []p2p.PeerStatus, heard []members.Peer) []wire.Peer {
	names := nodeNames(rp.Roster.ByID())
	claimed := names.claimedNames(heard, rp.DataDir.Identity.Name)
	byID := map[string]*wire.Peer{}
	of := func(id string) *wire.Peer {
		if byID[id] == nil {
			key, name := names.lookup(id)
			byID[id] = &wire.Peer{PeerID: id, NodeKey: key, Name: name, Addresses: []string{}}
		}
		return byID[id]
	}

	for _, p := range linked {
		one := of(p.ID)
		one.Region = p.Region
		one.Role = p.Role
		one.Connected = p.Connected
		one.RTTMillis = p.LatencyMillis
		for _, a := range p.Addresses {
			one.Addresses = append(one.Addresses, a+"/p2p/"+p.ID)
		}
	}

	// Where both know a peer, what gossip says replaces what the connection says.
	for _, p := range heard {
		one := of(p.ID)
		one.Region = p.Region
		one.Role = p.Role
		one.Connected = p.Connected
		one.RTTMillis = p.LatencyMillis
		one.State = p.State
		one.Seen = formatUnixMillis(p.SeenMillis)
		one.Version = p.Version
		one.Entries = p.Entries
		one.ClockMillis = p.ClockMillis
		one.Score = p.Score
		one.Muted = p.Muted
		one.Probation = p.Probation
		one.Why = p.Why
		one.Name = cmp.Or(one.Name, claimed[p.ID])
	}

	list := []wire.Peer{}
	for _, p := range byID {
		list = append(list, *p)
	}

	slices.SortFunc(list, func(x, y wire.Peer) int {
		return cmp.Or(cmp.Compare(x.Region, y.Region), cmp.Compare(x.Name, y.Name), cmp.Compare(x.PeerID, y.PeerID))
	})
	return list
}

var plainName = regexp.MustCompile(`^[A-Za-z0-9._-]*$`)

// claimedNames returns the names that peers give themselves, by peer ID. A name gets the end of the ID if another node
// has it too, or if it has characters with which it could look like another.
func (d nodeNames) claimedNames(heard []members.Peer, own string) map[string]string {
	const idTail = 6
	names := map[string]string{}
	users := map[string]int{own: 1}
	for _, v := range d {
		users[v.Name]++
	}

	for i := range heard {
		names[heard[i].ID] = heard[i].Name
		users[heard[i].Name]++
	}

	for id, name := range names {
		shared := name != "" && users[name] > 1
		if shared || !plainName.MatchString(name) {
			names[id] += "~" + id[len(id)-idTail:]
		}
	}

	return names
}

// Network returns the regions with their latest certificates, the nodes of this region, and the samples of the last
// hour.
func (rp *Reporter) Network(onlySamples bool) *wire.Network {
	network := &wire.Network{Regions: []wire.NetworkRegion{}, Nodes: []wire.Peer{}, OpenAdmission: rp.OpenAdmission}
	network.Samples, network.Commit, network.Certificate = rp.History.read()
	if onlySamples {
		return network
	}

	network.Nodes = rp.mergePeers(nil, rp.Liveness.Neighbors())
	names := rp.Roster.ByID()
	summaries := rp.Liveness.Summaries()
	counts := rp.Liveness.Regions()

	// The round-trip time to a region is that of its nearest connected node.
	nearest := map[string]float64{}
	for _, id := range rp.Host.Network().Peers() {
		if p := rp.PeerManager.Peer(id); p.LatencyMillis > 0 {
			nearest[p.Region] = min(p.LatencyMillis, cmp.Or(nearest[p.Region], p.LatencyMillis))
		}
	}

	for _, name := range rp.Roster.Document().RegionNames() {
		sum := summaries[name]
		cert := rp.Certificates.Latest(name)
		signers := checkpoint.Signers(string(cert.Note))
		r := wire.NetworkRegion{
			Region:      name,
			Voters:      sum.Voters,
			VotersAlive: sum.VotersAlive,
			RTTMillis:   nearest[name],
			Attested:    cert.Size,
			Cosigners:   signers[min(1, len(signers)):],
			Time:        certificateTime(cert.Note, time.Now()),
		}
		if sum.Leader != "" {
			r.Leader = cmp.Or(names[sum.Leader.String()].Name, sum.Leader.String())
		}
		if i := slices.IndexFunc(counts, func(c members.Region) bool { return c.Name == name }); i >= 0 {
			r.Alive = counts[i].Alive
		}
		network.Regions = append(network.Regions, r)
	}

	return network
}

// certificateTime returns the log time of a certificate, but none after now. A region can advance its log time beyond
// the years that clients can read.
func certificateTime(note []byte, now time.Time) outcome.Time {
	c, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return 0
	}
	return outcome.Time(min(c.TimeMillis, now.UnixMilli()))
}

// Federation returns this node's knowledge about the next federation document.
func (rp *Reporter) Federation() (*wire.FederationStatus, error) {
	known, err := rp.Chooser.Ledgers.Federation()
	if err != nil {
		return nil, err
	}

	st := &wire.FederationStatus{
		Version:   known.Document.Version,
		Regions:   []wire.FederationRegion{},
		Proposals: []wire.Proposal{},
	}

	isConnected := map[string]bool{}
	for _, contact := range rp.Router.LocalOnly().Regions {
		isConnected[contact.Region] = contact.Connected > 0
	}

	reasons := map[string]string{}
	for _, r := range rp.Regions() {
		reasons[r.Region] = r.Reason

		// The mirror's own reason is then a list of failed dials.
		if !r.Following && !isConnected[r.Region] {
			reasons[r.Region] = "none of its voters is responding"
		}
	}

	for _, listed := range known.Document.Regions {
		r := wire.FederationRegion{
			Region:  listed.Name,
			Version: known.Versions[listed.Name],
			Reason:  reasons[listed.Name],
		}
		if r.Version == 0 && r.Reason == "" {
			r.Reason = "this node has no mirror of that region's ledger; query a voter"
		}
		if c := known.Choices[r.Region]; c != nil {
			r.Round = c.Round()
			if c.Committed.Round > 0 {
				r.Committed = hex.EncodeToString(c.Committed.Digest[:])
			}
		}

		st.Regions = append(st.Regions, r)
	}

	for _, p := range known.Proposals() {
		st.Proposals = append(st.Proposals, wire.Proposal{
			Version:  known.Document.Version + 1,
			Digest:   hex.EncodeToString(p.Digest[:]),
			Needed:   p.Needed,
			Approved: p.Approved,
			Waits:    p.MissingApprovals,
			Refused:  p.Refused,
		})
	}

	rp.addRequestedDocuments(st, known.Document)
	return st, nil
}

// Regions returns the status of the mirrors of other regions.
func (rp *Reporter) Regions() []wire.RegionStatus {
	mirrors := rp.Mirrors()
	if mirrors == nil {
		return nil
	}

	var list []wire.RegionStatus
	for _, st := range mirrors.Status() {
		standsBy := st.Standby && st.Open
		status := wire.RegionStatus{
			Region:     st.Region,
			Following:  st.Following || standsBy,
			Size:       st.Size,
			LagEntries: st.LagEntries,
			LagMillis:  st.LagMillis,
			AgeMillis:  st.Staleness().Milliseconds(),
			Refused:    st.Refused,
			Rebuilt:    st.Rebuilt,
			Unverified: st.Unverified.String(),
		}
		if st.Checkpoint != nil {
			status.Checkpoint = checkpointStatus(st.Checkpoint)
		}
		if !st.EarlyUntil.IsZero() {
			status.EarlyUntil = st.EarlyUntil.UTC().Format(time.RFC3339Nano)
		}
		if st.Blame != nil {
			status.Blamed = fmt.Sprintf("%s: %s", st.Blame.Code, st.Blame.Detail)
			status.Unproven = st.Blame.Code == follow.RefusedUnproven
		}
		if status.Unverified != "" {
			status.Unproven = true
		}

		// A closed mirror shows nothing.
		_ = mirrors.Of(st.Region).Read(func(v *fsm.View) (err error) {
			status.Recovered, err = v.Documents().AwaitsReadmission()
			return err
		})

		// After a restart, only the mirror has a certificate of a region that is down.
		if rp.Certificates.Checkpoint(st.Region) == nil {
			rp.addMirrorCertificate(&status, mirrors.Of(st.Region))
		}

		switch {
		case st.Paused != "":
			status.Reason = st.Paused
		case !st.Open:
			status.Reason = st.Error
		case st.SyncText() != "":
			status.Following = false
			status.Reason = st.SyncText()
		case !st.Following:
			status.Reason = st.LastError
			status.Denied = st.Denied
		}

		list = append(list, status)
	}

	return list
}

// addMirrorCertificate adds the latest certificate in a mirror, if the light client accepts it. A mirror may have
// started from a snapshot that no quorum has signed; see [certificate.Client.ForVote]. A closed mirror adds nothing.
func (rp *Reporter) addMirrorCertificate(status *wire.RegionStatus, mirror *follow.Mirror) {
	var note []byte
	_ = mirror.Read(func(v *fsm.View) (err error) {
		_, note, err = v.LatestCertificate()
		return err
	})

	if verified, err := certificate.NewClient(rp.Roster.Document()).Verify(note); err == nil {
		setCertificate(status, new(verified.Checkpoint()))
	}
}

// printableMillisMax is the end of the year 9999, and so of RFC 3339. Clients could not read a status with a later time
// of another region.
const printableMillisMax = 253_402_300_799_999

func checkpointStatus(s *entry.UnsignedCheckpoint) *wire.CheckpointStatus {
	return &wire.CheckpointStatus{
		Number: s.Number,
		Size:   s.Size,
		Root:   hex.EncodeToString(s.Root[:]),
		State:  hex.EncodeToString(s.State[:]),
		Time:   outcome.Time(min(s.TimeMillis, printableMillisMax)),
	}
}
