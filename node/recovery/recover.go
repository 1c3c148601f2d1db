package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/closers"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
)

// ErrMajorityAlive is returned by [Open] if a majority of the voters still runs.
var ErrMajorityAlive = errors.New("the region still has a majority of its voters")

const (
	recoveryAskTimeout = 3 * time.Second // for one node
	recoveryAsksMax    = 16              // at the same time
	recoveryTriesMax   = 8               // to append the recovery entry; the state machine may append due entries first
)

// Config says which data directory the region continues with.
type Config struct {
	DataDir string

	// Join has multiaddrs with /p2p/ID of further nodes that may have more entries.
	// Those in the data directory's address book are always asked.
	Join []string
	// AttachmentDir is a directory with the texts of a backup. They are copied to the survivor. It may be "".
	AttachmentDir string
	Log           *slog.Logger
}

// Recovery begins a new generation of a region that has lost most of its disks. It uses the data directory of one
// surviving voter, or of a read replica if no voter is left. The data directory does not change before
// [Recovery.Commit].
type Recovery struct {
	home    *datadir.DataDir
	raft    *region.Recovery
	host    host.Host
	store   store.Store
	machine *fsm.Machine
	log     *slog.Logger
	texts   string
	closers closers.List

	cosigners []pci.Signer // further operators who must sign

	replaces federation.Key // lost voter that a member replaces; zero on a voter
	// kept counts the entries that are certainly committed; the rest of Raft's log may have been overwritten.
	kept int64

	Report Report
}

// Report says what the region will continue with, and which nodes were asked.
type Report struct {
	Federation  string `json:"federation"`
	Region      string `json:"region"`
	Survivor    string `json:"survivor"`
	ReadReplica bool   `json:"member,omitempty"` // the survivor was no voter, so it has no texts
	// Generation is the next generation. It is 0 if the other regions must approve the region's new keys first.
	Generation int64        `json:"generation,omitempty"`
	Own        int64        `json:"own_entries"`
	Entries    int64        `json:"entries"` // including those from other nodes
	Root       string       `json:"root"`
	LogTime    string       `json:"log_time"`   // of the last entry
	ClockTime  string       `json:"clock_time"` // the same by the region's clock
	Nodes      []NodeReport `json:"nodes"`
	// Unread has the other regions whose copies of this ledger could not be read, with the reasons. They may have more
	// entries.
	Unread map[string]string `json:"unread,omitempty"`
	// Holders are the keys and tokens that have access after [Recovery.Commit]. A lost entry may have revoked any.
	Holders []Holder `json:"holders"`
}

// Holder is a key or a token that has access to a region.
type Holder struct {
	Name string     `json:"name"`
	Kind grant.Kind `json:"kind"`
	Role grant.Role `json:"role"`
}

// NodeReport is another node of the region.
type NodeReport struct {
	Name    string `json:"name"` // its peer ID if it never voted
	Votes   bool   `json:"votes"`
	Entries int64  `json:"entries"`         // 0 if it did not answer
	Error   string `json:"error,omitempty"` // why its entries were not used

	id peer.ID
}

// Open copies the data directory's state, adds entries that only other nodes have, and creates the report.
func Open(ctx context.Context, cfg Config) (r *Recovery, err error) {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	h, err := datadir.Lock(cfg.DataDir)
	if err != nil {
		return nil, err
	}

	r = &Recovery{home: h, log: cfg.Log, texts: cfg.AttachmentDir, closers: closers.List{h.Unlock}}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("recover the region: %w", err), r.Close())
			r = nil
		}
	}()

	if h.Document == nil {
		return r, fmt.Errorf("%s has no ledger: its node has never reached the region", cfg.DataDir)
	}
	if err := r.open(); err != nil {
		return r, err
	}
	if err := r.askNodes(ctx, cfg.Join); err != nil {
		return r, err
	}

	r.fetchEntries(ctx)
	r.kept = r.machine.Size()
	if err := r.raft.Replay(&fsm.Stored{Machine: r.machine, Store: r.store}); err != nil {
		return r, err
	}

	err = r.updateReport()
	return r, err
}

func (r *Recovery) open() (err error) {
	id := raft.ServerID(p2p.PeerID(r.home.NodeKey.Public()).String())
	if r.home.Votes() {
		r.raft, err = region.OpenRecovery(r.home.Dir, id, copyStore, r.log)
	} else {
		r.raft, err = region.OpenReadReplicaRecovery(r.home.Dir, r.home.Path(datadir.DirFollow), id, copyStore, r.log)
	}

	if err != nil {
		return err
	}

	r.closers.Add(r.raft.Close)
	r.store, err = pebblestore.Open(r.raft.Dir, pebblestore.Options{Series: fsm.Series(), Logger: r.log})
	if err != nil {
		return err
	}

	r.closers.Add(r.store.Close)
	r.machine, err = fsm.Open(r.store, fsm.Config{Region: r.home.Identity.Region, Own: r.home.Document})
	if err != nil {
		return err
	}

	r.closers.Add(r.machine.Close)
	r.Report.Own = r.machine.Size()
	if r.Report.Own == 0 {
		return errors.New("this home has no ledger to continue with")
	}
	return nil
}

func copyStore(from, to string) error {
	st, err := pebblestore.Open(from, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		return err
	}
	return errors.Join(st.Checkpoint(to), st.Close())
}

// askNodes finds out which nodes of the region answer, and how many entries they have.
// The error matches [ErrMajorityAlive] if the region needs no recovery.
func (r *Recovery) askNodes(ctx context.Context, join []string) error {
	var err error
	if r.host, err = p2p.NewHost(p2p.Config{Key: r.home.NodeKey}); err != nil {
		return err
	}

	r.closers.Add(r.host.Close)

	asker := voters.StatusClient{
		Host:     r.host,
		Region:   r.home.Identity.Region,
		Timeout:  recoveryAskTimeout,
		OnStatus: func(peer.ID, *voters.NodeStatus) {},
	}

	voters, err := r.findNodes(join)
	if err != nil {
		return err
	}

	var asking errgroup.Group
	asking.SetLimit(recoveryAsksMax)
	alive := make([]bool, len(r.Report.Nodes))
	for i := range r.Report.Nodes {
		asking.Go(func() error {
			n := &r.Report.Nodes[i]
			switch s, err := asker.Status(ctx, n.id); {
			case errors.Is(err, p2p.ErrCallRefused):
				n.Error = "it runs, but does not know this node"
				alive[i] = n.Votes
			case err != nil:
				n.Error = "it does not answer"
				r.log.Debug("a node does not answer", "peer", n.id, "error", err)
			default:
				n.Entries = s.Entries
				alive[i] = n.Votes && s.Role != "" && s.Role != raft.Shutdown.String()
			}

			return ctx.Err()
		})
	}

	if asking.Wait() != nil {
		return context.Cause(ctx)
	}

	names := []string{}
	for i, n := range r.Report.Nodes {
		if alive[i] {
			names = append(names, n.Name)
		}
	}

	running := len(names)
	if r.home.Votes() {
		// This node counts, because it can be started too.
		running++
	}
	if 2*running > voters {
		return fmt.Errorf("%w: %v answer, which makes %d of %d with this node. Start this node again: "+
			"nothing is lost. If a voter is broken, replace it with `bizra invite voter --replace NAME`",
			ErrMajorityAlive, names, running, voters)
	}
	return nil
}

// findNodes lists the other nodes of the region with their addresses. It returns the number of voters.
func (r *Recovery) findNodes(join []string) (voters int, err error) {
	at := r.host.Peerstore()
	add := func(id peer.ID, name string, votes bool) {
		if id != r.host.ID() && !slices.ContainsFunc(r.Report.Nodes, func(n NodeReport) bool { return n.id == id }) {
			r.Report.Nodes = append(r.Report.Nodes, NodeReport{Name: name, Votes: votes, id: id})
		}
	}

	active, err := fsm.Query(r.machine, (*fsm.View).Voters)
	if err != nil {
		return 0, err
	}

	own, _ := r.home.Document.Region(r.home.Identity.Region)
	learn := p2p.AddressRecorder(r.host)
	for _, voter := range active {
		id := p2p.PeerID(voter.NodeKey)
		learn(id, voter.Addresses)
		for _, listed := range own.Voters {
			if listed.NodeKey == voter.NodeKey {
				learn(id, listed.Addresses)
			}
		}

		add(id, voter.Name, true)
		if id == r.host.ID() {
			r.Report.Survivor = voter.Name
		}
	}

	switch {
	case !r.home.Votes():
		r.Report.Survivor = r.home.Identity.Name
		r.Report.ReadReplica = true
		r.replaces = active[0].NodeKey
	case r.Report.Survivor == "":
		return 0, errors.New("this node is no longer a voter of its region: recover the region on a voter")
	}

	book := p2p.OpenAddressBook(r.home.Path(datadir.FilePeers), r.log)
	foreign := slices.Concat(slices.Collect(maps.Values(r.otherRegions()))...)
	for _, id := range book.Peers() {
		at.AddAddrs(id, book.Addresses(id), peerstore.TempAddrTTL)
		if !slices.Contains(foreign, id) {
			add(id, id.String(), false)
		}
	}

	for _, text := range join {
		target, err := p2p.ParseAddress(text)
		if err != nil {
			return 0, err
		}
		at.AddAddrs(target.ID, target.Addrs, peerstore.TempAddrTTL)
		add(target.ID, target.ID.String(), false)
	}

	return len(active), nil
}

// fetchEntries fetches entries that only other nodes of the region, or copies in other regions, have.
func (r *Recovery) fetchEntries(ctx context.Context) {
	r.Report.Unread = map[string]string{}
	longest := slices.Clone(r.Report.Nodes)
	slices.SortStableFunc(longest, func(a, b NodeReport) int { return cmp.Compare(b.Entries, a.Entries) })
	for _, n := range longest {
		if n.Entries <= r.machine.Size() {
			break
		}
		if err := r.fetchFrom(ctx, n.id); err != nil {
			i := slices.IndexFunc(r.Report.Nodes, func(is NodeReport) bool { return is.id == n.id })
			r.Report.Nodes[i].Error = fmt.Sprintf("its entries from %d on were not copied: %v", r.machine.Size(), err)
		}
	}

	for name, voters := range r.otherRegions() {
		if err := r.fetchFrom(ctx, voters...); err != nil {
			r.Report.Unread[name] = err.Error()
		}
	}
}

// otherRegions returns the voters of the other regions, and adds their addresses to the host.
func (r *Recovery) otherRegions() map[string][]peer.ID {
	changes, err := discover.ReadChanges(r.home.Path(datadir.FileVoters))
	access := p2p.NewAccess(p2p.AccessConfig{Region: r.home.Identity.Region})
	if err := errors.Join(err, access.SetDocument(r.home.Document)); err != nil {
		r.log.Warn("only the bootstrap voters of other regions are asked", "error", err)
	} else {
		access.SetVoterChanges(changes)
	}

	voters := map[string][]peer.ID{}
	learn := p2p.AddressRecorder(r.host)
	for _, region := range access.ForeignRegions() {
		voters[region] = access.ForeignVoters(region)
		for _, id := range voters[region] {
			learn(id, access.Listed(id))
		}
	}
	return voters
}

// fetchFrom fetches entries from the first node that answers. It verifies and executes each entry.
func (r *Recovery) fetchFrom(ctx context.Context, nodes ...peer.ID) error {
	return follow.CatchUp(ctx, follow.Config{
		Host:    r.host,
		Region:  r.home.Identity.Region,
		Replica: r.machine,

		Peers: func() []peer.ID { return nodes },
		// No node is trusted as a voter, so all signatures are verified.
		Voters:      func() []peer.ID { return nil },
		OnAdvance:   func(int64, bool) {},
		OnExecuted:  func(*entry.Seal) {},
		OpenEntries: follow.ParseEntries,
		Logger:      r.log,
	})
}

func (r *Recovery) updateReport() error {
	v, err := r.machine.View()
	if err != nil {
		return err
	}

	root, err := v.Ledger().Root(r.machine.Size())
	doc := r.machine.ActiveDocument()
	r.Report.Federation = doc.Name
	r.Report.Region = r.home.Identity.Region
	if len(doc.Regions) == 1 {
		r.Report.Generation = doc.Version + 1
	}

	r.Report.Entries = r.machine.Size()
	r.Report.Root = fmt.Sprintf("%x", root[:])
	r.Report.ClockTime = time.UnixMilli(v.LogTimeMillis() - v.AheadMillis()).UTC().Format(time.RFC3339)
	r.Report.LogTime = time.UnixMilli(v.LogTimeMillis()).UTC().Format(time.RFC3339)
	return errors.Join(err, v.Close())
}

// listHolders adds the keys and tokens that have a role to the report.
func (r *Recovery) listHolders() (err error) {
	v, err := r.machine.View()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Close()) }()

	r.Report.Holders = []Holder{}
	for after := ""; ; {
		page, err := v.Registry().Grants(after, fsm.PageMax)
		if err != nil || len(page) == 0 {
			return err
		}

		for i := range page {
			g := &page[i]
			if role := g.RoleAt(time.Now().UnixMilli()); role != "" {
				r.Report.Holders = append(r.Report.Holders, Holder{Name: g.Name, Kind: g.Kind, Role: role})
			}
			after = g.Name
		}
	}
}

// Commit appends an entry that the operator signs, and makes this node the region's only voter. After that, the node
// can be started. If the region needs several operators, the others must be in cosigners.
//
// If the federation has only one region, the entry also begins its next generation, with new keys. Otherwise, the
// region signs nothing until the other regions adopt the document of [Readmission].
func (r *Recovery) Commit(ctx context.Context, operator client.Sender, cosigners ...pci.Signer) error {
	r.cosigners = cosigners
	var next *federation.Document // nil if the other regions choose it
	if r.Report.Generation > 0 {
		var err error
		if next, err = nextGeneration(r.home, r.machine.ActiveDocument()); err != nil {
			return err
		}
	}

	if err := KeepSnapshots(ctx, r.home, r.machine); errors.Is(err, ErrNoSnapshot) {
		r.log.Warn(err.Error())
	} else if err != nil {
		return fmt.Errorf("recover the region: %w", err)
	}

	entries := r.machine.Size()
	applied, err := r.begin(next, operator)
	if err != nil {
		return fmt.Errorf("recover the region: %w", err)
	}

	if r.texts != "" {
		erasures, err := r.machine.Erasures(0)
		if err == nil {
			err = r.raft.CopyAttachments(r.texts, entries, erasures)
		}
		if err != nil {
			return err
		}
	}

	if err := errors.Join(r.listHolders(), r.machine.Close()); err != nil {
		return err
	}

	stateConfig := fsm.Config{Region: r.Report.Region, Own: r.home.Document}
	if err := fsm.Check(ctx, r.store, stateConfig, func(string, int64, int64) {}); err != nil {
		return fmt.Errorf("recover the region: this disk is damaged: %w", err)
	}

	if err := errors.Join(r.store.Sync(), r.store.Close()); err != nil {
		return err
	}

	// The machine and the store are closed now, so their closers are dropped.
	r.closers = slices.Delete(r.closers, 2, 4)

	if r.home.Votes() {
		return r.install(applied)
	}

	// The data directory already has the keys of this document.
	if next != nil {
		if err := r.home.SaveDocument(next); err != nil {
			return err
		}
	}

	if err := r.install(applied); err != nil {
		return err
	}
	return os.RemoveAll(r.home.Path(datadir.DirFollow))
}

// install replaces the state. A data directory that was rejected may start again then, because the new state is
// verified, and the new generation has no votes to forget.
func (r *Recovery) install(applied uint64) error {
	if err := r.raft.Install(applied); err != nil {
		return err
	}
	return datadir.ClearRejection(r.home.Dir)
}

// begin appends the recovery entry, and returns the index of its command. The entry contains the ledger's size and
// root, so begin signs it again if the state machine appends due entries first.
func (r *Recovery) begin(next *federation.Document, operator client.Sender) (applied uint64, err error) {
	survivor := federation.Key(r.home.NodeKey.Public())
	var last fsm.Receipt
	for range recoveryTriesMax {
		if err := errors.Join(r.replaceLostVoter(survivor, operator), r.updateReport()); err != nil {
			return 0, err
		}

		data := map[string]any{
			"survivor": survivor.String(),
			"entries":  r.Report.Entries,
			"root":     r.Report.Root,
			"kept":     r.kept,
		}
		if next != nil {
			data["version"] = next.Version
			data["digest"] = fmt.Sprintf("%x", next.Digest())
		}

		proof, err := r.sign(operator, action.RegionRecover, data)
		if err != nil {
			return 0, err
		}

		command := fsm.EncodeProofs(time.Now().UnixMilli(), [][]byte{proof})
		if next != nil {
			command = fsm.EncodeAdopt(time.Now().UnixMilli(), proof, next.Canonical())
		}

		applied, last, err = r.apply(command)
		if err != nil || last.Accepted() {
			return applied, err
		}
		if r.machine.Size() == r.Report.Entries {
			break
		}
	}

	return 0, fmt.Errorf("the entry with which the region continues is refused: %s", last.Message())
}

// replaceLostVoter makes a read replica a voter in place of a lost one.
func (r *Recovery) replaceLostVoter(survivor federation.Key, operator client.Sender) error {
	if r.replaces == (federation.Key{}) {
		return nil
	}

	proof, err := r.sign(operator, action.RegionVoter, map[string]any{
		"region": r.home.Identity.Region, "op": action.VoterReplace, "node": survivor.String(),
		"name": r.home.Identity.Name, "replaces": r.replaces.String(),
	})
	if err != nil {
		return err
	}

	_, rec, err := r.apply(fsm.EncodeProofs(time.Now().UnixMilli(), [][]byte{proof}))
	if err == nil && !rec.Accepted() {
		err = fmt.Errorf("the entry that makes this node a voter is refused: %s", rec.Message())
	}
	if err == nil {
		r.replaces = federation.Key{}
	}
	return err
}

// sign returns the canonical form of an operator's proof.
func (r *Recovery) sign(operator client.Sender, action string, data map[string]any) ([]byte, error) {
	doc := r.machine.ActiveDocument()
	if len(r.cosigners) > 0 {
		signed := &federation.Cosigners{AtMillis: time.Now().UnixMilli()}
		if err := doc.Cosign(r.home.Identity.Region, action, data, signed, r.cosigners...); err != nil {
			return nil, err
		}
	}

	v, err := pci.FromGo(data)
	if err != nil {
		return nil, err
	}

	proof, err := client.Complete(&client.Payload{Action: action, Data: v, StateHash: new(string)}, operator,
		client.Context{PolicyHash: doc.Constitution.PolicyHash(), Region: r.home.Identity.Region})
	if err != nil {
		return nil, err
	}
	return proof.Canonical(), nil
}

// apply applies a command with one proof, and returns the command's index.
func (r *Recovery) apply(command []byte) (index uint64, rec fsm.Receipt, err error) {
	index = r.raft.Index
	r.raft.Index++
	res, err := r.machine.Apply([]fsm.Command{{Index: index, Term: r.raft.Term, Data: command}})
	if err != nil {
		return index, rec, err
	}
	return index, res[0].Receipts[0], nil
}

// Close ends the recovery. Without [Recovery.Commit], nothing has changed.
func (r *Recovery) Close() error { return r.closers.Close() }
