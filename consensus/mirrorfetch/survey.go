package mirrorfetch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// This file finds out which certificates the other regions have. It needs no approval.

const (
	queryTimeout         = 5 * time.Second
	concurrentQueriesMax = 64 // at the same time

	// serversPerRegionMax bounds the servers that one region can name, and leaves room for former voters.
	serversPerRegionMax = 4 * federation.VotersMax
	hintsMax            = federation.VotersMax * p2p.AddressesMax // addresses in one offer
)

// remoteServer is the fetcher's record of a node in another region.
type remoteServer struct {
	id        peer.ID
	listedBy  []string // regions that name it as their voter; "" stands for the operator
	region    string   // the one of them that it claims, or else the first
	hintsUsed bool     // see [fetcher.addHintedServers]

	// The result of the latest survey.
	offer            offer
	unreachableErr   error                 // why there is no offer
	offerErr         error                 // why the request was rejected, or the offer is invalid
	servedCheckpoint checkpoint.Checkpoint // verified; zero if there is none
	attestedSize     int64                 // size of its longest verified certificate

	// The result of transfers.
	transferErr      error // of the latest one
	failures         int
	backoffUntil     time.Time
	snapshotTimeouts int // how many downloads of its snapshot have timed out
}

// mayBelongTo reports whether s counts toward the result of region. A server that the operator has named has "" in
// listedBy, and has a region only once it has responded. Until then, it counts for the regions that list it, or for all
// regions if it is busy and none lists it, so that the recovery keeps waiting for it.
func (s *remoteServer) mayBelongTo(region string) bool {
	if s.region != "" {
		return s.region == region
	}

	isUnlisted := len(s.listedBy) == 1 // only the operator has named it
	return slices.Contains(s.listedBy, region) || (isUnlisted && errors.Is(s.unreachableErr, p2p.ErrBusy))
}

func (s *remoteServer) isBackingOff() bool { return time.Now().Before(s.backoffUntil) }

// recordFailure records a failed transfer, and starts an exponential backoff.
func (s *remoteServer) recordFailure(err error) {
	s.transferErr = err
	s.failures++
	s.backoffUntil = time.Now().Add(periodic.Backoff(backoffMin, backoffMax, s.failures))
}

// addServer records that region lists the node id as its voter. It adds the node to the servers to query if it is new,
// the region is within its limit, and that is not the origin. It reports whether region is the first to list the node.
//
// A region can list any node, so listing one does not take it from another region. The node's own response decides; see
// [fetcher.requestOffer].
func (f *fetcher) addServer(id peer.ID, region string) (isFirst bool) {
	var known *remoteServer
	listed := 0
	for _, s := range f.servers {
		if s.id == id {
			known = s
		}
		if slices.Contains(s.listedBy, region) {
			listed++
		}
	}

	switch {
	case known != nil:
		if !slices.Contains(known.listedBy, region) {
			known.listedBy = append(known.listedBy, region)
		}
		return known.listedBy[0] == region
	case listed >= serversPerRegionMax || region == f.cfg.Credential.Origin:
		return false
	default:
		f.servers = append(f.servers, &remoteServer{id: id, listedBy: []string{region}, region: region})
		return true
	}
}

// addListedServers adds the voters in the latest verified federation document to the servers to query.
func (f *fetcher) addListedServers() {
	recordAddresses := p2p.AddressRecorder(f.cfg.Host)
	doc := f.lightClient.Latest()
	for i := range doc.Regions {
		for _, voter := range doc.Regions[i].Voters {
			id := p2p.PeerID(voter.NodeKey)
			recordAddresses(id, voter.Addresses)
			f.addServer(id, doc.Regions[i].Name)
		}
	}
}

// addHintedServers adds the voters that a server names in its response (hints) to the servers to query. Each server's
// hints are used only once, and only for nodes that its region was the first to list. Otherwise, it could bury the
// address of another region's voter under false ones.
func (f *fetcher) addHintedServers(from *remoteServer) {
	if from.hintsUsed || len(from.offer.Voters) == 0 {
		return
	}
	from.hintsUsed = true

	for _, address := range from.offer.Voters[:min(len(from.offer.Voters), hintsMax)] {
		voter, err := p2p.ParseAddress(address)
		if err == nil && f.addServer(voter.ID, from.region) {
			f.cfg.Host.Peerstore().AddAddrs(voter.ID, voter.Addrs, peerstore.PermanentAddrTTL)
		}
	}
}

// call sends req to a server with this recovery's credential, and returns the unverified response.
func (f *fetcher) call(ctx context.Context, to *remoteServer, req request) (*response, error) {
	req.Credential = f.cfg.Credential

	// Bypass libp2p's dial backoff, which would not retry a failed address for minutes.
	ctx = network.WithForceDirectDial(ctx, "no backoff")

	var res response
	if err := p2p.CallLimit(ctx, f.cfg.Host, to.id, p2p.ProtocolRecover, responseBytesMax, &req, &res); err != nil {
		return nil, err
	}
	return &res, nil
}

// ledgerHead returns the size and the root of the ledger.
func (f *fetcher) ledgerHead() (checkpoint.TreeHead, error) {
	size := f.machine.Size()
	root, err := fsm.Query(f.machine, func(v *fsm.View) (tlog.Hash, error) { return v.Ledger().Root(size) })
	return checkpoint.TreeHead{Size: size, Root: root}, err
}

// surveyServers requests an offer, a description of what it has of the ledger that is being recovered, from each
// server, including those that it discovers on the way. It then verifies their certificates under the latest federation
// document that any of them can prove. mayRetry is false in the last round.
func (f *fetcher) surveyServers(ctx context.Context, mayRetry bool) error {
	head, err := f.ledgerHead()
	if err != nil {
		return err
	}

	// Offers and documents name further servers, so repeat until no new one appears.
	f.addListedServers()
	for queried := 0; queried < len(f.servers) && ctx.Err() == nil; {
		unqueried := f.servers[queried:]
		queried = len(f.servers)
		queryEach(ctx, unqueried, func(ctx context.Context, _ int, s *remoteServer) { f.requestOffer(ctx, s, head) })

		for _, s := range unqueried {
			f.addHintedServers(s)
		}
		for s := range usefulServers(unqueried, mayRetry, f.hasLaterDocument) {
			f.followDocuments(ctx, s)
		}
		f.addListedServers()
	}

	// Verify the certificates only after all documents, because those list the keys. Otherwise, a server could pass off
	// retired keys as active ones. Other regions' confirmations of a state (vouchers) are cached for one round only.
	f.voucherCache = map[voucherKey][]certificate.Voucher{}
	for _, s := range f.servers {
		if err := f.verifyOffer(ctx, s, head); err != nil {
			return err
		}
	}
	return nil
}

// queryEach calls query for all servers concurrently, each with its index and a timeout, and waits for them.
// Unresponsive servers thus share one timeout.
func queryEach(ctx context.Context, servers []*remoteServer, query func(context.Context, int, *remoteServer)) {
	var group errgroup.Group
	group.SetLimit(concurrentQueriesMax)
	for i, s := range servers {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, queryTimeout)
			defer cancel()

			query(ctx, i, s)
			return nil
		})
	}
	_ = group.Wait() // no call fails
}

// requestOffer asks s what it has beyond a ledger that ends at head, and stores that offer in s, or else the error. It
// changes nothing but s, so it may run concurrently for different servers.
func (f *fetcher) requestOffer(ctx context.Context, s *remoteServer, head checkpoint.TreeHead) {
	s.offer = offer{}
	s.unreachableErr = nil
	s.offerErr = nil

	res, err := f.call(ctx, s, request{LedgerHead: &head})
	if refused, ok := errors.AsType[*p2p.RemoteError](err); ok {
		s.offerErr = fmt.Errorf("peer rejected the request: %s", refused.Detail)
		return
	}
	if err != nil {
		s.unreachableErr = err
		return
	}

	// Accept only a region that lists this server as its voter, unless the operator ("") has named the server.
	// Otherwise, a Byzantine server could respond for an unreachable region, and make it look as if it had nothing
	// more.
	if !slices.Contains(s.listedBy, res.Offer.Region) && !slices.Contains(s.listedBy, "") {
		s.unreachableErr = fmt.Errorf("%v claims to belong to region %.63q", s.id, res.Offer.Region)
		return
	}

	s.region = res.Offer.Region
	s.offer = res.Offer
}

// hasLaterDocument reports whether s claims a later federation document than the light client has, and is not in
// backoff.
func (f *fetcher) hasLaterDocument(s *remoteServer) bool {
	return s.offer.Version > f.lightClient.Latest().Version && !s.isBackingOff()
}

// followDocuments advances the light client through the later federation documents, which list the regions' keys, that
// s claims to have. If s cannot prove that they were adopted, it starts that server's backoff.
func (f *fetcher) followDocuments(ctx context.Context, s *remoteServer) {
	keysSince := f.lightClient.Latest().KeysSince()
	if err := f.lightClient.Follow(ctx, adoptionSource{f, s}, s.offer.Version); err != nil {
		s.recordFailure(fmt.Errorf(
			"peer did not prove that its federation document descends from the trusted document: %w", err))
	}

	// KeysSince is the version of the last key change. After a new one, forget the conclusions from earlier
	// certificates, because whoever has the retired keys could have forged them.
	if f.lightClient.Latest().KeysSince() != keysSince {
		f.result.Attested = 0
		f.result.Forked = false
	}
}

// adoptionSource implements [certificate.Source] with requests to one server.
type adoptionSource struct {
	fetcher *fetcher
	server  *remoteServer
}

// AdoptionText returns the server's unverified adoption: a version of the federation document, with the signatures that
// activated it.
func (a adoptionSource) AdoptionText(ctx context.Context, version int64) ([]byte, error) {
	res, err := a.fetcher.call(ctx, a.server, request{Adoption: version})
	if err != nil {
		return nil, err
	}
	return res.Data, nil
}

// verifyOffer verifies the two certificates that a server may offer: the latest whose entries it can serve, and a later
// one that it only knows of. It compares them with the ledger, which ends at head. It updates the server's record and
// the fetcher's result. It returns only local errors: an invalid certificate is stored in from.offerErr.
func (f *fetcher) verifyOffer(ctx context.Context, from *remoteServer, head checkpoint.TreeHead) error {
	from.servedCheckpoint = checkpoint.Checkpoint{}
	from.attestedSize = 0

	for i, note := range [][]byte{from.offer.Served, from.offer.Latest} {
		if len(note) == 0 {
			continue
		}

		point, err := f.verifyCertificate(ctx, note)
		if err != nil {
			from.offerErr = fmt.Errorf("verify the peer's certificate: %w", err)
			continue
		}

		from.attestedSize = max(from.attestedSize, point.Size)
		f.result.Attested = max(f.result.Attested, point.Size)
		if isServed := i == 0; isServed {
			from.servedCheckpoint = point
		}
		if err := f.compareCertificate(&point, note); err != nil {
			return err
		}
	}

	// The server's root at this ledger's size may differ from the local one. That is a fork only if a consistency proof
	// ties it to the certificate. Otherwise, the server may have made it up.
	certified := checkpoint.TreeHead{Size: head.Size, Root: from.offer.Root}
	isProven := from.servedCheckpoint.Size > head.Size &&
		checkpoint.HeadOf(&from.servedCheckpoint).Extends(certified, from.offer.Proof)
	if isProven && certified != head {
		f.result.Forked = true
	}
	return nil
}

// compareCertificate compares the ledger with point, the checkpoint of the verified certificate note. It records the
// certificate if the ledger contains it, and a fork if the ledger has a different root. It does nothing if the ledger
// is too short, or has pruned the hashes.
func (f *fetcher) compareCertificate(point *checkpoint.Checkpoint, note []byte) error {
	err := fsm.WithView(f.machine, func(v *fsm.View) error { return v.Contains(checkpoint.HeadOf(point)) })
	switch {
	case err == nil:
		return f.recordCertificate(point, note)
	case errors.Is(err, fsm.ErrOtherRoot):
		f.result.Forked = true
		return nil
	case fsm.IsUnproven(err):
		return nil
	default:
		return err
	}
}

// verifyCertificate returns the checkpoint of a certificate if the light client accepts it, and it belongs to the
// region that is being recovered.
func (f *fetcher) verifyCertificate(ctx context.Context, note []byte) (checkpoint.Checkpoint, error) {
	verified, err := f.lightClient.Verify(note)

	// The federation may have changed keys while that region was down. Its last certificate then needs vouchers, other
	// regions' statements under the new keys that its state is correct. They do not show that a quorum ever signed it,
	// so the old signatures must be valid too.
	if errors.Is(err, certificate.ErrRetired) && f.isValidUnderKnownDocument(note) {
		verified, err = f.clientWithVouchers(ctx).Verify(note)
	}
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}

	point := verified.Checkpoint()
	if point.Region() != f.cfg.Credential.Origin {
		return checkpoint.Checkpoint{}, fmt.Errorf("certificate belongs to region %s", point.Region())
	}
	return point, nil
}

// isValidUnderKnownDocument reports whether a certificate is valid under the keys in any federation document that the
// light client knows, including those with retired keys, or under the ledger's active document.
func (f *fetcher) isValidUnderKnownDocument(note []byte) bool {
	documents := []*federation.Document{f.machine.ActiveDocument()}
	for _, doc := range f.lightClient.Documents() {
		documents = append(documents, doc.Federation())
	}

	return slices.ContainsFunc(documents, func(doc *federation.Document) bool {
		_, err := certificate.NewClient(doc).Verify(note)
		return err == nil
	})
}

// voucherKey identifies what a voucher is for.
type voucherKey struct {
	version int64
	point   checkpoint.Checkpoint
}

// clientWithVouchers returns a copy of the light client that also accepts a certificate under retired keys, if enough
// other regions send vouchers: signed statements that its state is correct.
func (f *fetcher) clientWithVouchers(ctx context.Context) *certificate.Client {
	origin := f.cfg.Credential.Origin // the region that is being recovered
	fetchVouchers := func(version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		for _, voucher := range f.vouchersFor(ctx, voucherKey{version, *point}) {
			// The client trusts a voucher of its own region as much as those of f+1 others. But this region has lost
			// its disks, and others may have its keys, so ignore that one. take returns true once it has enough.
			if voucher.Region != origin && take(voucher) {
				return
			}
		}
	}

	// ForVote enables vouchers, although a recovery casts no vote. Claiming a vote under the latest version rules out
	// the lower threshold for a region that has just joined.
	client := f.lightClient.Clone()
	client.ForVote(origin, client.Latest().Version, fetchVouchers)
	return client
}

// vouchersFor requests a voucher from each reachable server, and returns them unverified, with a zero value for each
// failure. It caches the result for the round, because most servers offer the same certificate.
func (f *fetcher) vouchersFor(ctx context.Context, key voucherKey) []certificate.Voucher {
	if vouchers, isCached := f.voucherCache[key]; isCached {
		return vouchers
	}

	responding := slices.DeleteFunc(slices.Clone(f.servers), func(s *remoteServer) bool {
		return s.unreachableErr != nil
	})
	req := request{Voucher: &voucherRequest{Version: key.version, Checkpoint: key.point.Body()}}
	vouchers := make([]certificate.Voucher, len(responding))
	queryEach(ctx, responding, func(ctx context.Context, i int, s *remoteServer) {
		if res, err := f.call(ctx, s, req); err == nil {
			vouchers[i] = res.Voucher
		}
	})

	f.voucherCache[key] = vouchers
	return vouchers
}
