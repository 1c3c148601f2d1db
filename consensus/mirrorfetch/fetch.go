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
	// unknownRegionWait is how long a region that is silent or fails is retried, if no certificate shows that entries
	// are missing.
	unknownRegionWait = 30 * time.Second
	// turnDuration is how long one server sends before the next one does, so that a slow one costs only its share.
	turnDuration = 15 * time.Second

	// The backoff from a server that has failed doubles with each failure.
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

	// Peers lists voters of other regions in addition to those in the documents, by region. Host must know their
	// addresses. Those under "" were named by the operator, and are trusted to state their own region.
	Peers map[string][]peer.ID
	// Wait is how long to wait for approvals, and for regions that fail. A transfer that makes progress is never
	// interrupted.
	Wait time.Duration

	OnRound  func(Result) // is called each time that all regions have been queried
	Progress func(done, total int64)
}

// Result says what the other regions have. Everything but [Region.State] and [Region.Problem] is verified.
type Result struct {
	Entries  int64 // in the ledger
	Attested int64 // size of the longest certificate
	// Forked is true if the ledger contradicts a certificate. Attested entries cannot be appended to it then.
	Forked bool
	// The entries from GapFrom to before GapTo were pruned by the mirrors. The state has their effects.
	GapFrom, GapTo int64
	// Uncompared is true if the mirrors have also pruned the hashes that would prove that their ledger extends this
	// one.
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

// State says how much a region can help. If its voters differ, the region has the greatest of their states.
type State int

// The states of a region.
const (
	Silent        State = iota // no voter responds
	Busy                       // its voters are running, but have no capacity for the request
	NothingNew                 // it has responded, but has no entries that extend the ledger
	Failed                     // it refuses the request, or sends what cannot be verified
	ApprovalEnded              // it has such entries, but its approval was revoked or has expired
	Pending                    // it has such entries, and needs the approval of an operator
	Pruned                     // it has approved, but has only a snapshot instead of the next entry
	Serving                    // it has approved, and has the next entry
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

// localError is a failure of this node, which trying another server cannot fix.
type localError struct{ error }

func (e localError) Unwrap() error { return e.error }

// Fetch recovers a region's ledger from the copies that other regions keep. It appends the attested entries, those that
// a quorum of regions has certified, and records their certificate. Regions that fail or are Byzantine show only in the
// result. An error means that the context has ended, or that the machine cannot replay certified entries.
func Fetch(ctx context.Context, cfg Config) (Result, error) {
	f := &fetcher{cfg: cfg, machine: cfg.Machine, lightClient: certificate.NewClient(cfg.Trusted)}
	for _, region := range slices.Sorted(maps.Keys(cfg.Peers)) {
		for _, id := range cfg.Peers[region] {
			f.addServer(id, region)
		}
	}

	began := time.Now()
	for {
		mayRetry := time.Since(began) < cfg.Wait
		advanced, err := f.runRound(ctx, mayRetry)
		if err := cmp.Or(context.Cause(ctx), err); err != nil {
			return f.currentResult(), err
		}
		if advanced {
			continue
		}

		result := f.currentResult()
		if !mayRetry || result.isFinal(time.Since(began)) {
			return result, nil
		}
		if err := periodic.Sleep(ctx, pollInterval); err != nil {
			return result, err
		}
	}
}

// isFinal reports whether another round is pointless, after the time waited since the fetch began. That is so if the
// ledger contradicts a certificate (a fork). It is also so if no attested (certified) entries are missing, and every
// region has either responded or been retried for unknownRegionWait.
func (r *Result) isFinal(waited time.Duration) bool {
	if r.Forked {
		return true
	}

	// Anybody can keep a voter too busy to respond. Giving up on it, as on an unreachable one, would let an attacker
	// hide a longer certificate.
	isBusy := func(region Region) bool { return region.State == Busy }
	if r.Attested > r.Entries || slices.ContainsFunc(r.Regions, isBusy) {
		return false
	}
	return waited >= unknownRegionWait || !slices.ContainsFunc(r.Regions, Region.IsUnknown)
}

// IsUnknown reports whether the region may have a certificate for more entries than it has shown.
func (r Region) IsUnknown() bool { return r.State == Silent || r.State == Busy || r.State == Failed }

// runRound asks all servers what they have of the ledger that is being recovered, and gives each useful one a turn to
// send entries. If none sends any, it tries a snapshot. It reports whether the ledger has grown. mayRetry is true until
// [Config.Wait] has passed, so that further rounds may follow.
func (f *fetcher) runRound(ctx context.Context, mayRetry bool) (advanced bool, err error) {
	if err := f.surveyServers(ctx, mayRetry); err != nil {
		return false, err
	}
	f.cfg.OnRound(f.currentResult())
	if f.result.Forked {
		return false, nil
	}

	// Try the server with the most certified entries first.
	slices.SortStableFunc(f.servers, func(a, b *remoteServer) int {
		return cmp.Compare(b.servedCheckpoint.Size, a.servedCheckpoint.Size)
	})

	initialSize := f.machine.Size()
	for from := range usefulServers(f.servers, mayRetry, func(s *remoteServer) bool {
		return f.canRead(s) && f.hasNextEntry(s)
	}) {
		if err := recordTransferResult(from, f.fetchEntries(ctx, from)); err != nil {
			return false, err
		}
	}
	if f.machine.Size() > initialSize {
		return true, nil
	}

	// A snapshot leaves a gap in the ledger, and a server cannot prove that it has pruned. So while another server has
	// the entries, and its operators may still approve this recovery, wait for that.
	offersEntries := func(s *remoteServer) bool { return f.hasNextEntry(s) && s.offer.Approval == approvalNone }
	if mayRetry && slices.ContainsFunc(f.servers, offersEntries) {
		return false, nil
	}
	return f.importSnapshot(ctx, mayRetry)
}

// usefulServers yields the servers for which isUseful is true at the time of their turn. If mayRetry is true, further
// rounds follow, and it yields only one server of each region, so that a region gains no time by listing many voters.
func usefulServers(servers []*remoteServer, mayRetry bool, isUseful func(*remoteServer) bool) iter.Seq[*remoteServer] {
	return func(yield func(*remoteServer) bool) {
		hadTurn := map[string]bool{}
		for _, s := range servers {
			if hadTurn[s.region] || !isUseful(s) {
				continue
			}

			hadTurn[s.region] = mayRetry
			if !yield(s) {
				return
			}
		}
	}
}

// hasLongerCertificate reports whether s serves a verified certificate beyond the end of the ledger.
func (f *fetcher) hasLongerCertificate(s *remoteServer) bool {
	return s.servedCheckpoint.Size > f.machine.Size()
}

// hasNextEntry reports whether s serves a longer certificate, and claims not to have pruned the ledger's next entry.
func (f *fetcher) hasNextEntry(s *remoteServer) bool {
	return f.hasLongerCertificate(s) && s.offer.First <= f.machine.Size()
}

// canRead reports whether entries can be fetched from s: it has certified entries beyond the local ledger, its region's
// operators have approved this recovery, and it is not in backoff.
func (f *fetcher) canRead(s *remoteServer) bool {
	return f.hasLongerCertificate(s) && s.offer.Approval == approvalActive && !s.isBackingOff()
}

// recordTransferResult records err, which may be nil, as the result of a transfer from s. After a failure, it starts
// the server's backoff and returns nil. It returns only a [localError], which is not the server's fault.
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

// currentResult returns the result so far, with the ledger's size and one [Region] for each other region in the latest
// verified federation document. It omits the origin.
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

// regionResult summarizes how much a region can help the recovery. It takes the most helpful state among the region's
// servers, and the size of the longest certificate that any of them has shown.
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

// stateOf classifies how much a server can help the recovery, by its latest offer (what it claims to have) and
// transfer. An approval is its operators' permission to read the ledger. For [Silent] and [Failed], problem gives the
// cause.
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
		return NothingNew, ""
	case s.offer.Approval == approvalEnded:
		return ApprovalEnded, ""
	// Without Replace, the caller cannot import a snapshot.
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
