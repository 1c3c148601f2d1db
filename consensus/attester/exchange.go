package attester

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of the streams of /bizra/attest/1.0.0.
const (
	// frameBytesMax limits requests and responses: the messages, plus some region names.
	frameBytesMax    = attest.ExchangeBytesMax + 32<<10
	perPeerPerSecond = 2 * 1000 / constitution.CheckpointGapMillisMin // twice the highest rate of checkpoints
	perPeerBurst     = 64
	// perRegionMax limits the concurrent exchanges with all voters of a region. An honest one needs few, but Byzantine
	// regions can misdirect its requests for them to this node.
	perRegionMax = 16
	// servedStreamsMax leaves room for every region's maximum, so that hostile regions can't keep others out.
	servedStreamsMax = perRegionMax * federation.RegionsMax
)

const (
	exchangeTimeout = 5 * time.Second // for one exchange, including the wait for the vote
	// exchangePatience is how long the next exchange with a region waits for a response to the previous one.
	exchangePatience = 900 * time.Millisecond // less than a tick, so that no retry is skipped
)

// regionLink is the state of the exchanges with one other region. Only run may use it.
type regionLink struct {
	voter    peer.ID       // who gets the next request: the leader that responded last, or else a guess
	pending  *ownExchange  // the latest exchange, until it has a response; it stays after a failure
	isQueued bool          // another exchange follows the pending one
	held     *heldExchange // that region's request that waits for its response, or nil
}

// ownExchange is one of this node's requests.
type ownExchange struct {
	request      *attest.Exchange
	voter        peer.ID
	startedAt    time.Time
	isRedirected bool             // a follower has named voter as its leader
	response     *attest.Exchange // set before the exchange enters the inbox
}

// heldExchange is another region's request, whose handler waits for [Driver.run].
type heldExchange struct {
	request  *attest.Exchange
	response chan *attest.Exchange // closed if a later request replaces this one
}

func (d *Driver) linkTo(region string) *regionLink {
	if d.links[region] == nil {
		d.links[region] = &regionLink{}
	}
	return d.links[region]
}

// serveExchanges serves [p2p.ProtocolAttest], on which the leaders of other regions deliver their checkpoints.
func (d *Driver) serveExchanges() *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax:  frameBytesMax,
		ResponseBytesMax: frameBytesMax,
		ConcurrentMax:    servedStreamsMax,
		PerPeerMax:       perRegionMax,
		PerRegionMax:     perRegionMax,
		PerPeerPerSecond: perPeerPerSecond,
		PerPeerBurst:     perPeerBurst,
		Timeout:          exchangeTimeout,
	}
	return p2p.Serve(d.cfg.Host, d.cfg.Access, p2p.ProtocolAttest, limits, d.handleRequest)
}

// handleRequest checks a request, and that its sender is a voter of the other region that it names. It then passes the
// request to [Driver.run], and waits for the response.
func (d *Driver) handleRequest(ctx context.Context, from peer.ID, request *attest.Exchange) (*attest.Exchange, error) {
	if err := request.Check(); err != nil {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: err.Error()}
	}

	// The request names its region because the peer ID alone is ambiguous: a Byzantine region can list another region's
	// voter as its own.
	if request.Region == d.cfg.Attest.Region || !d.cfg.Access.Place(from).IsInRegion(request.Region) {
		detail := fmt.Sprintf("%v is not a known voter of another region %.63q", from, request.Region)
		return nil, &p2p.RemoteError{Code: "exchange", Detail: detail}
	}

	// A Byzantine region can list this node as its voter, and so have an honest region's requests for it sent here.
	// They must not replace that region's real request.
	if request.To != d.cfg.Attest.Region {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: fmt.Sprintf("this is not region %.63q", request.To)}
	}

	// This region has lost entries, so it must not send signatures, which could contradict ones that it has forgotten.
	if d.isMuted() {
		return nil, &p2p.RemoteError{Code: "exchange", Detail: ErrEntriesLost.Error()}
	}
	if err := d.awaitSignatureBudget(ctx, request); err != nil {
		return nil, err
	}

	response, err := d.inbox.awaitResponse(ctx, request)
	if err != nil {
		return nil, err
	}

	response.Leader = []byte(d.cfg.Leader())
	d.metrics.exchanges.WithLabelValues("served").Inc()
	return response, nil
}

// awaitSignatureBudget applies the per-region rate limit on signature checks to a request or response. All regions
// share the goroutine that verifies signatures, so a Byzantine region could otherwise delay the others.
func (d *Driver) awaitSignatureBudget(ctx context.Context, x *attest.Exchange) error {
	// In each gap, an honest region sends one checkpoint of its own and one cosignature. Each second, it may also send
	// two certificates: its own, and this region's.
	doc := d.cfg.Access.Document()
	regions := len(doc.Regions)
	limit := 2*rate.Every(doc.CheckpointGap()) + rate.Limit(2*regions)
	burst := attest.ExchangeMessagesMax * max(regions, 2)

	stored, _ := d.signatureBudgets.LoadOrStore(x.Region, rate.NewLimiter(limit, burst))
	budget, _ := stored.(*rate.Limiter)

	// A new federation document may have changed both.
	budget.SetLimit(limit)
	budget.SetBurst(burst)
	if budget.WaitN(ctx, x.CountSignatures(regions)) != nil {
		return p2p.ErrBusy
	}
	return nil
}

// holdRequest passes another region's request to the machine, whose [attest.Respond] may come much later. Only run may
// call it.
func (d *Driver) holdRequest(exchange *heldExchange) error {
	link := d.linkTo(exchange.request.Region)
	if link.held != nil {
		close(link.held.response)
	}

	link.held = exchange
	return d.stepMachine(attest.Requested{Region: exchange.request.Region, Exchange: exchange.request})
}

// respond passes the machine's response to the handler that waits for it. Only run may call it.
func (d *Driver) respond(output attest.Respond) {
	if link := d.linkTo(output.Region); link.held != nil {
		link.held.response <- output.Exchange
		link.held = nil
	}
}

// startExchange sends the machine's request to a region, unless that must wait for the previous one. Only run may call
// it.
func (d *Driver) startExchange(region string) {
	link := d.linkTo(region)
	link.isQueued = link.pending != nil && time.Since(link.pending.startedAt) < exchangePatience
	if link.isQueued {
		return
	}

	request := d.machine.TakeRequest(region)
	if request == nil {
		return
	}

	// The previous voter has failed, or may have lost power. Let its exchange run on, because it may only be far away.
	isSilent := link.pending != nil && link.pending.voter == link.voter
	if isSilent || link.voter == "" {
		link.voter = d.chooseVoter(region, link.voter)
	}
	if link.voter != "" {
		d.sendInBackground(link, &ownExchange{request: request, voter: link.voter})
	}
}

// sendInBackground makes an exchange the pending one of its region, and sends its request. If a response comes, the
// exchange enters the inbox. Only run may call it.
func (d *Driver) sendInBackground(link *regionLink, exchange *ownExchange) {
	exchange.startedAt = time.Now()
	link.pending = exchange

	d.tasks.Go(func() {
		response, err := d.sendRequest(exchange.voter, exchange.request)
		if err != nil {
			if d.ctx.Err() == nil {
				d.metrics.exchanges.WithLabelValues("failed").Inc()
				d.cfg.Logger.Debug("exchange with another region failed",
					"region", exchange.request.To, "peer", exchange.voter, "error", err)
			}
			return
		}

		exchange.response = response
		d.metrics.exchanges.WithLabelValues("succeeded").Inc()
		d.inbox.update(func(w *pendingEvents) { w.responded = append(w.responded, exchange) })
	})
}

// chooseVoter returns the voter of a region that follows previous, or "" if it knows none. It begins with a connected
// one, because in a large federation most are not connected.
func (d *Driver) chooseVoter(region string, previous peer.ID) peer.ID {
	voters := slices.DeleteFunc(d.cfg.Access.ForeignVoters(region), func(p peer.ID) bool {
		return p == d.cfg.Host.ID()
	})
	if len(voters) == 0 {
		return ""
	}

	if i := slices.Index(voters, previous); i >= 0 {
		return voters[(i+1)%len(voters)]
	}
	connected := slices.IndexFunc(voters, func(p peer.ID) bool { return p2p.Connected(d.cfg.Host, p) })
	return voters[max(connected, 0)]
}

// finishExchange passes a response to the machine. If it names another voter as the leader, the request goes there too.
// Otherwise, the queued exchange starts. Only run may call it.
func (d *Driver) finishExchange(exchange *ownExchange) error {
	region := exchange.request.To
	if err := d.stepMachine(attest.Responded{Region: region, Exchange: exchange.response}); err != nil {
		return err
	}

	link := d.linkTo(region)
	leader := peer.ID(exchange.response.Leader)
	isLeaderKnown := d.cfg.Access.Place(leader).IsInRegion(region)
	if isLeaderKnown {
		link.voter = leader
	} else if link.voter == exchange.voter {
		// That voter may be cut off from its own region, and would respond without a vote forever.
		link.voter = d.chooseVoter(region, exchange.voter)
	}

	// After a late response, a newer exchange is pending. Starting one more would let a region pile them up.
	if link.pending != exchange || d.isMuted() {
		return nil
	}

	link.pending = nil
	switch {
	case isLeaderKnown && leader != exchange.voter && !exchange.isRedirected:
		d.sendInBackground(link, &ownExchange{request: exchange.request, voter: leader, isRedirected: true})
	case link.isQueued:
		d.startExchange(region)
	}
	return nil
}

// sendRequest sends a request to a voter, and returns the response. Its messages are not verified yet.
func (d *Driver) sendRequest(to peer.ID, request *attest.Exchange) (*attest.Exchange, error) {
	// Exchanges have their own retry schedule. After an outage, libp2p's dial backoff would block them for minutes.
	ctx, cancel := progress.WithTimeout(network.WithForceDirectDial(d.ctx, "no backoff"), exchangeTimeout)
	defer cancel()

	var response attest.Exchange
	if err := p2p.CallLimit(ctx, d.cfg.Host, to, p2p.ProtocolAttest, frameBytesMax, request, &response); err != nil {
		return nil, err
	}
	if err := response.Check(); err != nil {
		return nil, err
	}
	if response.Region != request.To {
		return nil, fmt.Errorf("the voter claims to belong to region %.63q", response.Region)
	}
	return &response, d.awaitSignatureBudget(ctx, &response)
}
