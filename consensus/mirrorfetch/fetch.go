package mirrorfetch

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	pollInterval = 2 * time.Second
	// unknownRegionWait is how long a region that does not respond is asked again, if no certificate shows that entries
	// are missing.
	unknownRegionWait = 30 * time.Second
	// turnDuration is how long one server sends before the next one does, so that a slow one costs only its share.
	turnDuration = 15 * time.Second

	// A server that has failed rests. The time doubles with each failure.
	backoffMin = 10 * time.Second
	backoffMax = 10 * time.Minute
)

// Config configures [Fetch].
type Config struct {
	Host       host.Host
	Credential Credential // for the key of Host
	// Trusted is the latest federation document that the caller trusts. Later versions are verified from it.
	Trusted *federation.Document
	// Machine has the origin's ledger. Nothing else may use it until Fetch returns.
	Machine *fsm.Machine
	// Replace calls fill with an empty store. If that succeeds, it closes Machine, and returns the machine of the new
	// store. If Replace is nil, a mirror that has pruned the next entry cannot help.
	Replace func(fill func(store.Store) error) (*fsm.Machine, error)

	// Peers has voters of other regions beside those in the documents, by region. Host must know their addresses.
	// Those under "" were named by the operator, and are believed about their region.
	Peers map[string][]peer.ID
	// Wait is how long to wait for approvals, and for regions that fail. A transfer that advances is never cut off.
	Wait time.Duration

	OnRound  func(Result) // is called each time that all regions were asked
	Progress func(done, total int64)
}

// Result says what the other regions have. Everything but [Region.State] and [Region.Problem] is verified.
type Result struct {
	Entries  int64 // in the ledger
	Attested int64 // size of the longest certificate
	// Forked is true if the ledger contradicts a certificate. It cannot be continued with attested entries then.
	Forked bool
	// The entries from GapFrom to before GapTo were pruned by the mirrors. The state has their effects.
	GapFrom, GapTo int64
	// Uncompared is true if they have also pruned the hashes that would prove that they continue the ledger.
	Uncompared bool
	Regions    []Region // sorted by name
}

// Region is the result for one other region.
type Region struct {
	Name     string
	State    State
	Attested int64  // size of its longest certificate
	Problem  string // for [Silent] and [Failed]; it may quote the peer
}

// State says how far a region helps. Of several voters, the one with the greatest state counts.
type State int

// The states of a region.
const (
	Silent  State = iota // no voter responds
	Busy                 // its voters run, but have no room for the request
	Heard                // it has no entries that continue the ledger
	Failed               // it refuses the request, or sends what cannot be verified
	Ended                // it has such entries, but its approval was revoked or has expired
	Pending              // it has such entries, and needs the approval of an operator
	Pruned               // it has approved, but has only a snapshot instead of the next entry
	Serving              // it has approved, and has the next entry
)

// fetcher is one run of [Fetch]. Only one goroutine uses it.
type fetcher struct {
	cfg          Config
	machine      *fsm.Machine
	lightClient  *certificate.Client
	servers      []*remoteServer
	voucherCache map[voucherKey][]certificate.Voucher // in this round

	result Result // without Entries and Regions
}

// localError is a failure that no other server can mend.
type localError struct{ error }

func (e localError) Unwrap() error { return e.error }

// Fetch continues a ledger with the attested entries that other regions have, and records their certificate. Regions
// that fail or lie show only in the result. An error means that the context has ended, or that the machine cannot
// replay certified entries.
func Fetch(ctx context.Context, cfg Config) (Result, error) {
	f := &fetcher{cfg: cfg, machine: cfg.Machine, lightClient: certificate.NewClient(cfg.Trusted)}
	for _, region := range slices.Sorted(maps.Keys(cfg.Peers)) {
		for _, id := range cfg.Peers[region] {
			f.addServer(id, region)
		}
	}

	began := time.Now()
	for {
		mayWait := time.Since(began) < cfg.Wait
		advanced, err := f.runRound(ctx, mayWait)
		if err := cmp.Or(context.Cause(ctx), err); err != nil {
			return f.currentResult(), err
		}
		if advanced {
			continue
		}

		result := f.currentResult()
		if !mayWait || result.isFinal(time.Since(began)) {
			return result, nil
		}
		if err := periodic.Sleep(ctx, pollInterval); err != nil {
			return result, err
		}
	}
}

// isFinal reports whether it is useless to ask again.
func (r *Result) isFinal(waited time.Duration) bool {
	if r.Forked {
		return true
	}

	// Anybody can keep a voter busy, so that must not shorten the wait.
	isBusy := func(region Region) bool { return region.State == Busy }
	if r.Attested > r.Entries || slices.ContainsFunc(r.Regions, isBusy) {
		return false
	}
	return waited >= unknownRegionWait || !slices.ContainsFunc(r.Regions, Region.IsUnknown)
}

// IsUnknown reports whether the region may have a longer certificate than it has shown.
func (r Region) IsUnknown() bool { return r.State == Silent || r.State == Busy || r.State == Failed }

// runRound asks all servers, and gives each useful one a turn. It reports whether the ledger has grown.
func (f *fetcher) runRound(ctx context.Context, mayWait bool) (advanced bool, err error) {
	if err := f.surveyServers(ctx, mayWait); err != nil {
		return false, err
	}
	f.cfg.OnRound(f.currentResult())
	if f.result.Forked {
		return false, nil
	}

	// The longest certificate comes first.
	slices.SortStableFunc(f.servers, func(a, b *remoteServer) int { return cmp.Compare(b.served.Size, a.served.Size) })

	initialSize := f.machine.Size()
	for from := range usefulServers(f.servers, mayWait, func(s *remoteServer) bool {
		return f.canRead(s) && f.hasNextEntry(s)
	}) {
		if err := recordTransferResult(from, f.fetchEntries(ctx, from)); err != nil {
			return false, err
		}
	}
	if f.machine.Size() > initialSize {
		return true, nil
	}

	// A snapshot leaves a gap, and nobody can prove that it has pruned. So an approval for the entries is awaited.
	offersEntries := func(s *remoteServer) bool { return f.hasNextEntry(s) && s.offer.Approval == approvalNone }
	if mayWait && slices.ContainsFunc(f.servers, offersEntries) {
		return false, nil
	}
	return f.importSnapshot(ctx, mayWait)
}

// usefulServers yields the useful servers. While further rounds follow, it yields only one of each region, so that a
// region gains no time by listing many voters.
func usefulServers(servers []*remoteServer, mayWait bool, isUseful func(*remoteServer) bool) iter.Seq[*remoteServer] {
	return func(yield func(*remoteServer) bool) {
		hadTurn := map[string]bool{}
		for _, s := range servers {
			if hadTurn[s.region] || !isUseful(s) {
				continue
			}

			hadTurn[s.region] = mayWait
			if !yield(s) {
				return
			}
		}
	}
}

// hasLongerCertificate reports whether a server offers a verified certificate beyond the ledger.
func (f *fetcher) hasLongerCertificate(s *remoteServer) bool { return s.served.Size > f.machine.Size() }

func (f *fetcher) hasNextEntry(s *remoteServer) bool {
	return f.hasLongerCertificate(s) && s.offer.First <= f.machine.Size()
}

func (f *fetcher) canRead(s *remoteServer) bool {
	return f.hasLongerCertificate(s) && s.offer.Approval == approvalActive && !s.isBackingOff()
}

// recordTransferResult lets a server rest after an error of a transfer. It returns the error if that is not the
// server's fault.
func recordTransferResult(s *remoteServer, err error) error {
	if _, isLocal := errors.AsType[localError](err); isLocal {
		return err
	}

	s.transferErr = nil
	if err != nil {
		s.recordFailure(err)
	}
	return nil
}

func (f *fetcher) currentResult() Result {
	result := f.result
	result.Entries = f.machine.Size()

	for _, name := range slices.Sorted(slices.Values(f.lightClient.Latest().RegionNames())) {
		if name != f.cfg.Credential.Origin {
			result.Regions = append(result.Regions, f.regionResult(name))
		}
	}
	return result
}

func (f *fetcher) regionResult(name string) Region {
	region := Region{Name: name, State: Silent}
	for _, s := range f.servers {
		if !s.mayBelongTo(name) {
			continue
		}

		region.Attested = max(region.Attested, s.attestedSize)
		if state, problem := f.stateOf(s); state >= region.State {
			region.State = state
			region.Problem = problem
		}
	}
	return region
}

func (f *fetcher) stateOf(s *remoteServer) (_ State, problem string) {
	switch {
	case errors.Is(s.unreachableErr, p2p.ErrBusy):
		return Busy, ""
	case s.unreachableErr != nil:
		return Silent, s.unreachableErr.Error()
	case s.offerErr != nil:
		return Failed, s.offerErr.Error()
	case s.offer.Version > f.lightClient.Latest().Version:
		return Failed, "it claims a later federation document, which cannot be verified"
	case !f.hasLongerCertificate(s) || f.result.Forked:
		return Heard, ""
	case s.offer.Approval == approvalEnded:
		return Ended, ""
	case !f.hasNextEntry(s) && f.cfg.Replace == nil:
		return Failed, "peer has pruned the next entry, and a voter cannot continue from a snapshot: recover from a " +
			"backup instead"
	case s.offer.Approval != approvalActive:
		return Pending, ""
	case s.transferErr != nil:
		return Failed, s.transferErr.Error()
	case !f.hasNextEntry(s):
		return Pruned, ""
	default:
		return Serving, ""
	}
}
