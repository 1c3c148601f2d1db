package attester

import (
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
)

// Gossip never repeats an old certificate, so a voter queries each peer for its region's latest one, once per
// connection.
const (
	// startupWaitMax is the longest time that unresponsive peers can delay a voter after it has first caught up.
	startupWaitMax = 3 * time.Second
	// queryFailuresMax is the number of failed requests after which a voter no longer waits for a peer. It keeps
	// retrying.
	queryFailuresMax = 3

	queryDelay          = 100 * time.Millisecond // after a new connection, and after the first failure
	startupPollInterval = 20 * time.Millisecond  // while the voter waits for its peers
	queryRetryMax       = 30 * time.Second
	queryIdleInterval   = 10 * time.Second // a peer may get its role after it has connected

	queriedReadReplicasMax = 2 // in a federation of one region, only they may remember a certificate
)

// peerQueryState is the progress of the query to one peer.
type peerQueryState struct {
	query     peerQuery
	inFlight  bool
	responded bool
	failures  int
	retryAt   time.Time
}

// peerQuery identifies a query. If any part of it changes, the peer is queried again.
type peerQuery struct {
	connID      string // the peer may have been unreachable, or this machine reverted, between two connections
	document    int64  // another version can make a certificate verifiable
	reportsLoss bool   // the request carries the certificate of lost entries
}

// startQuerying starts to ask peers for this region's latest certificate, which shows whether the region has lost
// entries. It runs [LossDetector.queryPeers] now, periodically, and after each new connection.
func (d *LossDetector) startQuerying() {
	d.notify = &network.NotifyBundle{
		ConnectedF: func(network.Network, network.Conn) { d.queryTask.RunWithin(queryDelay) },
	}
	d.cfg.Host.Network().Notify(d.notify)
	d.queryTask.Start(0, d.queryPeers)
}

// CaughtUp must be called when the voter has caught up with its region for the first time. [startupWaitMax], the time
// that it waits for its peers' certificates, counts from then: only then is a majority of the voters running, and one
// of them may know that the region has lost entries.
func (d *LossDetector) CaughtUp() {
	d.caughtUpAt.Store(new(time.Now()))
	d.queryTask.RunWithin(0)
}

// DocumentChanged must be called when the node has a new federation document.
func (d *LossDetector) DocumentChanged() { d.queryTask.RunWithin(0) }

// queryPeers starts the due queries for this region's latest certificate, and returns the delay until the next call. A
// starting voter accepts and signs nothing until it knows whether its region has lost entries. queryPeers ends that
// wait, by closing startupDone, once the voter has caught up, and its peers have responded or [startupWaitMax] has
// passed.
func (d *LossDetector) queryPeers() time.Duration {
	// Check for pending dials before listing the peers, so that one that connects meanwhile is either queried or waited
	// for.
	connecting := d.cfg.Connecting()
	next, awaitingResponse := d.startRequests(d.peersToQuery())

	select {
	case <-d.startupDone:
		return next
	default:
	}

	since := d.caughtUpAt.Load()
	if since == nil {
		return next
	}
	if (connecting || awaitingResponse) && time.Since(*since) < startupWaitMax {
		return startupPollInterval
	}

	close(d.startupDone)
	return next
}

// peersToQuery returns the peers to ask for this region's latest certificate: each connected voter of any region, and a
// few read replicas. A peer is asked again when its [peerQuery] changes: on a new connection, under a new federation
// document, or to tell a voter of this region that entries are lost.
func (d *LossDetector) peersToQuery() map[peer.ID]peerQuery {
	document := d.cfg.Document().Version
	lost := d.Lost() != nil
	peers := d.cfg.Host.Network().Peers()
	slices.Sort(peers) // to pick the same read replicas each time

	queries := map[peer.ID]peerQuery{}
	readReplicas := 0
	for _, id := range peers {
		role := d.cfg.Access.Role(id)
		if role == p2p.ReadReplica {
			readReplicas++
		}

		// Foreign peers are the voters of other regions. In a federation of one region, only a read replica may
		// remember a certificate.
		shouldQuery := role == p2p.Voter || role == p2p.Foreign ||
			(role == p2p.ReadReplica && readReplicas <= queriedReadReplicasMax)
		if !shouldQuery {
			continue
		}
		if conns := d.cfg.Host.Network().ConnsToPeer(id); len(conns) > 0 {
			reportsLoss := lost && role == p2p.Voter
			queries[id] = peerQuery{conns[len(conns)-1].ID(), document, reportsLoss}
		}
	}
	return queries
}

// startRequests asks each of these peers for this region's latest certificate, unless it has responded, or its request
// is in flight or backing off. It returns the delay until the next retry, and whether a starting voter should still
// wait for any response.
func (d *LossDetector) startRequests(queries map[peer.ID]peerQuery) (next time.Duration, awaitingResponse bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	// Forget the peers that have disconnected or whose query has changed. The latter are queried again.
	maps.DeleteFunc(d.peers, func(id peer.ID, p *peerQueryState) bool { return !p.inFlight && p.query != queries[id] })

	next = queryIdleInterval
	for id, query := range queries {
		p := d.peers[id]
		if p == nil {
			p = &peerQueryState{query: query}
			d.peers[id] = p
		}
		if p.responded {
			continue
		}

		awaitingResponse = awaitingResponse || p.failures < queryFailuresMax
		switch wait := time.Until(p.retryAt); {
		case p.inFlight:
		case wait > 0:
			next = min(next, wait)
		default:
			p.inFlight = true
			d.requests.Go(func() { d.recordResponse(p, d.queryPeer(id, p.query)) })
		}
	}
	return next, awaitingResponse
}

// queryPeer requests this region's latest certificates from a connected peer. It passes them to [LossDetector.Observe],
// which verifies them and checks whether the ledger has lost their entries.
func (d *LossDetector) queryPeer(to peer.ID, query peerQuery) error {
	ctx, cancel := progress.WithTimeout(network.WithNoDial(d.ctx, "only connected peers"), fetchTimeout)
	defer cancel()

	req := &certificatesRequest{Version: certificatesVersion, Of: d.cfg.Region}
	if query.reportsLoss {
		req.Lost = d.Missing() // the certificate that proves the loss, so that the other voter stops too
	}

	var res certificatesResponse
	if err := p2p.CallLimit(ctx, d.cfg.Host, to, p2p.ProtocolCertificates, responseBytesMax, req, &res); err != nil {
		d.cfg.Logger.Debug("a peer did not send this region's latest certificate", "peer", to, "error", err)
		return err
	}

	for _, note := range res.Certificates[:min(len(res.Certificates), certificatesPerResponseMax)] {
		d.Observe(note)
	}
	return nil
}

// recordResponse records the result of a query, backs off after a failure, and schedules [LossDetector.queryPeers].
func (d *LossDetector) recordResponse(p *peerQueryState, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	p.inFlight = false
	p.responded = err == nil
	if err != nil {
		p.failures++
		p.retryAt = time.Now().Add(periodic.Backoff(queryDelay, queryRetryMax, p.failures))
	}
	d.queryTask.RunWithin(startupPollInterval)
}
