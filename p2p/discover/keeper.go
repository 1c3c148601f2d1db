package discover

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// A question is counted against the peer that caused it. All strangers share these limits, and so do all members.
	questionsMax = 256 // peers that are being asked, or wait for that
	downloadsMax = 2   // histories that are read at once

	// questionsPerVoterMax is the only limit on the questions that a voter causes. They wait for no other question, so
	// no region can keep this node from learning who votes in another one.
	questionsPerVoterMax = 8

	downloadTimeout = 10 * time.Minute

	triesMax   = 5 // for a peer that has shown another history
	retryFirst = 500 * time.Millisecond
	retryMax   = time.Minute
)

var (
	errUnsigned = errors.New("the history is not signed by the region's current log key")
	errDiverged = errors.New("the history is from a different recovery of this voter's region")
)

// KeeperConfig configures a [Keeper]. All fields but Named are required.
type KeeperConfig struct {
	Host     host.Host
	Access   *p2p.Access // gets the results; it must have a document
	Source   *Source     // of this node
	Path     string      // of the file with the results
	Votes    func() bool // whether this node runs Raft, so that its ledger is committed
	Named    []peer.ID   // by --join; a member believes them that its region has a new log key
	OnChange func()      // called after Access has changed; it must not block
	Log      *slog.Logger
}

// Keeper tells a node's access rules who votes in each region, and who was removed. It reads a history when a peer
// shows another one, or when a ledger lists other voters. It stores the results beside the ledgers, because a node
// needs them to get a ledger again. While no voters change, it sends, stores and starts nothing. It is safe for
// concurrent use.
type Keeper struct {
	cfg     KeeperConfig
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup
	saving  sync.Mutex // held from reading a roll until its successor is in force

	verifying sync.Mutex // held for one page, so that all histories together take one processor

	mu       sync.Mutex
	rolls    map[string]roll               // by region; replaced, never changed
	expected map[string][]federation.Voter // by a ledger that differs from the roll; each has a worker
	taken    map[string]string             // identifies the head that was last merged for a region
	probing  map[string]bool               // addresses whose listener is being asked; see Found

	strangers, members, voters questions
}

// question asks a peer for the history of a region.
type question struct {
	to     peer.ID
	region string

	atVotersAddress bool // see [Keeper.Found]
}

// questions are those that one class of peers has caused.
type questions struct {
	open      map[question]peer.ID // with the peer that caused each; under Keeper.mu
	downloads chan struct{}        // semaphore; nil for voters, who share no limit
}

func sharedQuestions() questions {
	return questions{open: map[question]peer.ID{}, downloads: make(chan struct{}, downloadsMax)}
}

// hasRoom reports whether a peer may cause one more question.
func (q *questions) hasRoom(by peer.ID) bool {
	if q.downloads != nil {
		return len(q.open) < questionsMax
	}

	caused := 0
	for _, cause := range q.open {
		if cause == by {
			caused++
		}
	}
	return caused < questionsPerVoterMax
}

// OpenKeeper gives the stored results to the access rules. It fails if their file is damaged.
func OpenKeeper(cfg KeeperConfig) (*Keeper, error) {
	rolls, err := readRolls(cfg.Path)
	if err != nil {
		return nil, err
	}

	k := &Keeper{
		cfg:       cfg,
		expected:  map[string][]federation.Voter{},
		taken:     map[string]string{},
		probing:   map[string]bool{},
		strangers: sharedQuestions(),
		members:   sharedQuestions(),
		voters:    questions{open: map[question]peer.ID{}},
	}
	if err := k.publish(rolls); err != nil {
		return nil, err
	}

	k.ctx, k.cancel = context.WithCancel(context.Background())
	return k, nil
}

// Close ends all questions, and waits for them.
func (k *Keeper) Close() error {
	k.mu.Lock()
	k.cancel() // under mu, so that no worker starts afterward
	k.mu.Unlock()
	k.workers.Wait()
	return nil
}

// Summary implements [p2p.Histories].
func (k *Keeper) Summary() []byte {
	k.mu.Lock()
	own, changed := k.rolls[k.cfg.Access.Region()]
	k.mu.Unlock()
	if !changed || !k.cfg.Votes() {
		return nil
	}
	return own.summary()
}

// Shown implements [p2p.Histories].
func (k *Keeper) Shown(by peer.ID, region string, summary []byte) {
	r, listed := k.cfg.Access.Document().Region(region)
	if !listed || bytes.Equal(summary, k.current(r).summary()) {
		return
	}

	k.start(by, question{to: by, region: region}, nil)
}

// Mentioned implements [p2p.Histories].
func (k *Keeper) Mentioned(by, voter peer.ID, region string, addresses []string) {
	if _, listed := k.cfg.Access.Document().Region(region); listed {
		k.start(by, question{to: voter, region: region}, addresses)
	}
}

// Found implements [p2p.Histories]. Each address has one question at a time, which waits for no other. So whoever has
// one address cannot keep this node from the voters at the others.
func (k *Keeper) Found(id peer.ID, addresses []string) {
	if k.cfg.Votes() {
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	address := addresses[0]
	if k.ctx.Err() != nil || k.probing[address] {
		return
	}

	k.probing[address] = true
	p2p.AddressRecorder(k.cfg.Host)(id, addresses)
	k.workers.Go(func() {
		// One try is enough, because the peer manager searches until it has a voter.
		if err := k.ask(&k.voters, question{to: id, region: k.cfg.Access.Region(), atVotersAddress: true}); err != nil {
			k.cfg.Log.Info("a different node is using a voter's address and has not proved "+
				"that it is a voter in this region",
				"address", address, "peer", id, "error", err)
		}

		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.probing, address)
	})
}

// classOf returns the questions that a peer's own count against.
func (k *Keeper) classOf(id peer.ID) *questions {
	switch role := k.cfg.Access.Role(id); {
	case role == p2p.Foreign, role == p2p.Voter, slices.Contains(k.cfg.Named, id):
		return &k.voters
	case role == p2p.ReadReplica:
		return &k.members
	default:
		return &k.strangers
	}
}

// start asks a question in the background, unless the peer that caused it has reached its limit.
func (k *Keeper) start(by peer.ID, asked question, addresses []string) {
	class := k.classOf(by)

	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ctx.Err() != nil || !class.hasRoom(by) {
		return
	}

	if len(addresses) > 0 {
		p2p.AddressRecorder(k.cfg.Host)(asked.to, addresses)
	}
	if _, running := class.open[asked]; running {
		return
	}

	class.open[asked] = by
	k.workers.Go(func() {
		k.askWhileConnected(class, asked)

		k.mu.Lock()
		defer k.mu.Unlock()
		delete(class.open, asked)
	})
}

// askWhileConnected tries several times, because the peer may still be starting.
func (k *Keeper) askWhileConnected(class *questions, asked question) {
	for tries := 1; ; tries++ {
		err := k.ask(class, asked)
		if err == nil {
			return
		}

		k.cfg.Log.Debug("ignoring a peer's voter history",
			"peer", asked.to, "region", asked.region, "error", err)
		if tries == triesMax || !k.pause(tries) || !p2p.Connected(k.cfg.Host, asked.to) {
			return
		}
	}
}

// pause waits after some failures. It returns false if the keeper is closed.
func (k *Keeper) pause(failures int) bool {
	return periodic.Sleep(k.ctx, periodic.Vary(periodic.Backoff(retryFirst, retryMax, failures))) == nil
}

// Expect tells the keeper which voters this node's copy of a ledger lists. If it knows other ones, it asks these for
// their history until both agree. The copy itself retires nobody, because it may be forged.
func (k *Keeper) Expect(region string, voters []federation.Voter) {
	k.mu.Lock()
	defer k.mu.Unlock()

	_, running := k.expected[region]
	if k.ctx.Err() != nil || (!running && k.agrees(region, voters)) {
		return
	}

	k.expected[region] = voters
	if !running {
		k.workers.Go(func() { k.catchUp(region) })
	}
}

// agrees reports whether the voters in a ledger are no news. The caller holds mu.
func (k *Keeper) agrees(region string, voters []federation.Voter) bool {
	r, listed := k.cfg.Access.Document().Region(region)
	if !listed || len(voters) == 0 {
		return true
	}

	known, changed := k.rolls[region]
	if !changed {
		same := func(v, founder federation.Voter) bool { return v.NodeKey == founder.NodeKey }
		return slices.EqualFunc(voters, r.Voters, same)
	}

	isNew := func(v federation.Voter) bool { return !known.votes(v.NodeKey.String()) }
	return known.KeysSince == r.KeysSince() && len(known.Voters) == len(voters) && !slices.ContainsFunc(voters, isNew)
}

// awaited returns the voters that are expected for a region. If there are none, the caller's work has ended.
func (k *Keeper) awaited(region string) []federation.Voter {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.agrees(region, k.expected[region]) {
		delete(k.expected, region)
	}
	return k.expected[region]
}

func (k *Keeper) catchUp(region string) {
	for failures := 0; failures == 0 || k.pause(failures); failures++ {
		voters := k.awaited(region)
		if len(voters) == 0 {
			return
		}

		if err := k.askAny(region, voters); err != nil {
			k.cfg.Log.Debug("no voter history received", "region", region, "error", err)
		}
		if len(k.awaited(region)) == 0 {
			return
		}
	}
}

// askAny asks voters in a random order, until one has a valid history. A voter reads its own ledger instead.
func (k *Keeper) askAny(region string, voters []federation.Voter) (errs error) {
	if region == k.cfg.Access.Region() && k.cfg.Votes() {
		return k.takeOwn()
	}

	for _, i := range rand.Perm(len(voters)) { //nolint:gosec // spreads the load
		id := p2p.PeerID(voters[i].NodeKey)
		if id == k.cfg.Host.ID() {
			continue
		}

		p2p.AddressRecorder(k.cfg.Host)(id, slices.Concat(voters[i].Addresses, k.cfg.Access.Listed(id)))
		err := k.ask(&k.voters, question{to: id, region: region})
		if err == nil {
			return nil
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

// takeOwn merges the history in this voter's ledger, which needs no signature.
func (k *Keeper) takeOwn() error {
	own, err := k.cfg.Source.current()
	if own == nil {
		return err
	}

	r, listed := own.document.Region(own.region)
	if !listed {
		return nil
	}
	return k.merge(r, rollOf(own.verified(), r, own.hints(k.cfg.Access.Listed)), nil)
}

// ask reads, verifies and merges a peer's history.
func (k *Keeper) ask(class *questions, asked question) error {
	id, region := asked.to, asked.region
	document := k.cfg.Access.Document()
	trusted, listed := document.Region(region)
	sender, err := p2p.NodeKey(id)
	if err != nil || !listed {
		return err
	}

	res, err := askHead(k.ctx, k.cfg.Host, id, p2p.KnownFrom(document, region))
	if err != nil {
		return err
	}

	vouched := region == k.cfg.Access.Region() && !k.cfg.Votes() && slices.Contains(k.cfg.Named, id)
	keyCounts := vouched || res.Head.LogKey == trusted.LogKey
	if mayCount := keyCounts || asked.atVotersAddress; !mayCount || !res.Head.isSigned(region) {
		return errUnsigned
	}

	if class.downloads != nil {
		select {
		case class.downloads <- struct{}{}:
			defer func() { <-class.downloads }()
		case <-k.ctx.Done():
			return k.ctx.Err()
		}
	}

	version := fmt.Sprintf("%d %x", document.Version, res.Head.Signature)
	k.mu.Lock()
	repeated := k.taken[region] == version
	k.mu.Unlock()
	if repeated {
		return nil
	}

	base := newHistory(document, region)
	verified, err := k.download(id, base, &res.Head)
	if err != nil {
		return err
	}
	if !keyCounts && !base.leadsToKey(res.Head.LogKey, verified) {
		return errUnsigned
	}
	if err := k.merge(trusted, rollOf(verified, trusted, res.Voters), &sender); err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.taken[region] = version
	return nil
}

// download returns the result of the changes that a head names. base has only the node's document.
func (k *Keeper) download(id peer.ID, base *history, named *head) (*history, error) {
	own, err := k.cfg.Source.current()
	if err != nil {
		return nil, err
	}

	base.earlier = append(own.documents(), base.approved.Previous)

	// The result decides whose Raft entries a voter accepts. So a voter continues its own ledger, where the signatures
	// of former operators no longer count.
	continuesOwn := base.region == k.cfg.Access.Region() && k.cfg.Votes()
	if continuesOwn {
		if own == nil {
			return nil, ErrNoLedger
		}
		base = own.verified()
	}

	ctx, cancel := progress.WithTimeout(k.ctx, downloadTimeout)
	defer cancel()

	next := base.with(nil)
	err = askPages(ctx, k.cfg.Host, id, named, base.firstUnseen(named), func(page []change) error {
		k.verifying.Lock()
		defer k.verifying.Unlock()

		for _, c := range page {
			next.apply(c)
		}
		next.changes = nil // only the result is needed, and many histories may be read at once
		return nil
	})
	if err != nil {
		return nil, err
	}

	switch {
	case !next.anchored:
		return nil, errors.New("the history contains no federation document known to this node")
	case !slices.Contains(next.logKeys, named.LogKey):
		return nil, errUnsigned
	case continuesOwn && !next.recovered.Equal(base.recovered):
		return nil, errDiverged
	}
	return next, nil
}

// current returns what is known about a region.
func (k *Keeper) current(r *federation.Region) *roll {
	k.mu.Lock()
	defer k.mu.Unlock()
	if known, changed := k.rolls[r.Name]; changed {
		return &known
	}
	return foundersOf(r)
}

// merge stores a verified result, and puts it in force. sender is nil for this node's own ledger.
func (k *Keeper) merge(r *federation.Region, result *roll, sender *federation.Key) error {
	k.saving.Lock()
	defer k.saving.Unlock()

	was := k.current(r)
	next := was.merge(result)
	switch {
	case sender != nil && !was.votes(sender.String()) && !next.votes(sender.String()):
		// A removed voter still has the log key, and could send proofs that the region has refused.
		return fmt.Errorf("the sender %w", ErrNotVoter)
	case sender != nil && len(result.Voters) > federation.VotersMax:
		return fmt.Errorf("the history has %d voters (limit %d per region)",
			len(result.Voters), federation.VotersMax)
	case len(next.Voters)+len(next.Retired) > keysMax:
		return fmt.Errorf("the region has had more than %d voters", keysMax)
	case reflect.DeepEqual(was, next):
		return nil
	}

	rolls := map[string]roll{}
	maps.Copy(rolls, k.rolls)
	rolls[r.Name] = *next

	// A full disk must not keep a removed voter in.
	text, _ := json.Marshal(rolls) // it has only numbers and texts
	if err := durable.Replace(k.cfg.Path, text); err != nil {
		k.cfg.Log.Warn("failed to save the regions' voters", "error", err)
	}

	defer k.cfg.OnChange()
	return k.publish(rolls)
}

func (k *Keeper) publish(rolls map[string]roll) error {
	changes, err := changesOf(rolls)
	if err != nil || len(rolls) == 0 {
		return err
	}

	k.mu.Lock()
	k.rolls = rolls
	k.mu.Unlock()
	k.cfg.Access.SetVoterChanges(changes)
	return nil
}
