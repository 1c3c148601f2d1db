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

// Nobody repeats an old certificate by gossip, so a voter asks each peer once on each connection.
const (
	// askPatience is the longest time that peers can delay a voter after it has first caught up.
	askPatience = 3 * time.Second
	// askFailuresMax is the number of failed requests after which a voter no longer waits for a peer. It keeps asking.
	askFailuresMax = 3

	askDelay     = 100 * time.Millisecond // after a new connection, and after the first failure
	askStartPoll = 20 * time.Millisecond  // while the voter waits for its peers
	askRetryMax  = 30 * time.Second
	askIdle      = 10 * time.Second // a peer may get its role after it has connected

	askedReadReplicasMax = 2 // in a federation of one region, only they may remember a certificate
)

// askedPeer is the progress of one question.
type askedPeer struct {
	question lossQuestion
	asking   bool
	answered bool
	failures int
	retryAt  time.Time
}

// lossQuestion identifies a question. If any part of it changes, the peer is asked again.
type lossQuestion struct {
	conn     string // the peer may have been out of reach, or this machine reverted, between two connections
	document int64  // another version can make a certificate verifiable
	tells    bool   // the request has the certificate of lost entries
}

func (d *LossDetector) startAsking() {
	d.notify = &network.NotifyBundle{ConnectedF: func(network.Network, network.Conn) { d.ask.RunWithin(askDelay) }}
	d.cfg.Host.Network().Notify(d.notify)
	d.ask.Start(0, d.askPeers)
}

// CaughtUp must be called when the voter has caught up for the first time. Only then does its patience begin, because
// a majority of the voters runs then, and one of them may know of a loss.
func (d *LossDetector) CaughtUp() {
	d.caughtUp.Store(new(time.Now()))
	d.ask.RunWithin(0)
}

// DocumentChanged must be called when the node has a new federation document.
func (d *LossDetector) DocumentChanged() { d.ask.RunWithin(0) }

// askPeers starts the requests that are due, and returns the delay until the next call.
func (d *LossDetector) askPeers() time.Duration {
	// This comes first, so that a peer that connects meanwhile is either asked or awaited.
	connecting := d.cfg.Connecting()
	next, awaited := d.startRequests(d.questions())

	select {
	case <-d.asked:
		return next
	default:
	}

	since := d.caughtUp.Load()
	if since == nil {
		return next
	}
	if (connecting || awaited) && time.Since(*since) < askPatience {
		return askStartPoll
	}

	close(d.asked)
	return next
}

// questions returns the question for each connected voter of any region, and for a few read replicas.
func (d *LossDetector) questions() map[peer.ID]lossQuestion {
	document := d.cfg.Document().Version
	lost := d.Lost() != nil
	peers := d.cfg.Host.Network().Peers()
	slices.Sort(peers)

	questions := map[peer.ID]lossQuestion{}
	readReplicas := 0
	for _, id := range peers {
		role := d.cfg.Access.Role(id)
		if role == p2p.ReadReplica {
			readReplicas++
		}

		wanted := role == p2p.Voter || role == p2p.Foreign ||
			(role == p2p.ReadReplica && readReplicas <= askedReadReplicasMax)
		if !wanted {
			continue
		}
		if conns := d.cfg.Host.Network().ConnsToPeer(id); len(conns) > 0 {
			questions[id] = lossQuestion{conns[len(conns)-1].ID(), document, lost && role == p2p.Voter}
		}
	}
	return questions
}

// startRequests asks each peer that has not answered its question, unless that is under way or has just failed. It
// returns the delay until the next retry, and whether a response is worth waiting for.
func (d *LossDetector) startRequests(questions map[peer.ID]lossQuestion) (next time.Duration, awaited bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	maps.DeleteFunc(d.peers, func(id peer.ID, p *askedPeer) bool { return !p.asking && p.question != questions[id] })

	next = askIdle
	for id, question := range questions {
		p := d.peers[id]
		if p == nil {
			p = &askedPeer{question: question}
			d.peers[id] = p
		}
		if p.answered {
			continue
		}

		awaited = awaited || p.failures < askFailuresMax
		switch wait := time.Until(p.retryAt); {
		case p.asking:
		case wait > 0:
			next = min(next, wait)
		default:
			p.asking = true
			d.calls.Go(func() { d.noteResponse(p, d.request(id, p.question)) })
		}
	}
	return next, awaited
}

func (d *LossDetector) request(to peer.ID, question lossQuestion) error {
	ctx, cancel := progress.WithTimeout(network.WithNoDial(d.ctx, "only connected peers"), fetchTimeout)
	defer cancel()

	req := &request{Version: version, Of: d.cfg.Region}
	if question.tells {
		req.Lost = d.Missing()
	}

	var res response
	if err := p2p.CallLimit(ctx, d.cfg.Host, to, p2p.ProtocolCertificates, responseBytesMax, req, &res); err != nil {
		d.cfg.Logger.Debug("a peer did not send this region's latest certificate", "peer", to, "error", err)
		return err
	}

	for _, note := range res.Certificates[:min(len(res.Certificates), certificatesMax)] {
		d.Observe(note)
	}
	return nil
}

func (d *LossDetector) noteResponse(p *askedPeer, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	p.asking = false
	p.answered = err == nil
	if err != nil {
		p.failures++
		p.retryAt = time.Now().Add(periodic.Backoff(askDelay, askRetryMax, p.failures))
	}
	d.ask.RunWithin(askStartPoll)
}
