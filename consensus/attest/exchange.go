package attest

import (
	"slices"

	"github.com/bizra/bizra/protocol/checkpoint"
)

const (
	// exchangeDelayMillisMin is how long to wait for gossip before starting an exchange. The delay doubles with each
	// retry, up to exchangeDelayMillisMax.
	exchangeDelayMillisMin = 1_000
	exchangeDelayMillisMax = 8_000
	// followerDelayMillis replaces exchangeDelayMillisMin for the first exchange of a follower.
	followerDelayMillis = 2 * exchangeDelayMillisMin
	// tickJitterMillis is how early a tick may arrive. Without this tolerance, an exchange that is almost due would
	// wait for the next tick.
	tickJitterMillis = 100
)

// exchangeState is the state of the exchanges between this voter and another region.
type exchangeState struct {
	ackedCertifiedSize int64    // size of the latest certificate of this region that the other has
	ackedEvidence      []string // regions against which it has evidence
	ackedAt            int64    // when it last acknowledged a newer certificate, or the latest

	startedSize      int64 // of the last checkpoint for which a waiting client has started an exchange
	certificateDueAt int64 // when a request may have a certificate again
	retryAt          int64 // time of the next exchange, if backoff is not 0
	backoff          int64 // milliseconds after that until the next one; 0 while no exchange is scheduled

	request *heldRequest // the other region's request that waits for a response, or nil
}

// heldRequest is a request whose response waits for this region's vote.
type heldRequest struct {
	size int64 // of its checkpoint, or 0 if it has none
}

// advanceExchanges starts the exchanges that a waiting client needs, and responds to the requests that need not wait
// any longer. It runs after every event.
func (m *Machine) advanceExchanges() error {
	isClientWaiting := m.leading && m.own.awaitedSize > m.own.certifiedSize
	for _, name := range m.regionNames {
		r := m.regions[name]
		if isClientWaiting && m.lacksCosignature(r) && r.exchange.startedSize != m.own.inFlight.Size {
			r.exchange.startedSize = m.own.inFlight.Size
			m.emit(StartExchange{name})
		}

		if err := m.maybeRespond(r); err != nil {
			return err
		}
	}
	return nil
}

// retryExchangeIfDue starts an exchange with r if something has been missing for a second, and then with exponential
// backoff: its cosignature, or its acknowledgment of this region's certificate or evidence.
func (m *Machine) retryExchangeIfDue(r *regionState) {
	isMissing := m.lacksCosignature(r) || m.lacksCertificate(r) || len(m.listUnackedEvidence(r)) > 0
	delay := int64(exchangeDelayMillisMin)

	// The leader may be cut off from the other regions. A follower then delivers the checkpoint, and gossip relays the
	// cosignatures to the leader.
	if !m.leading {
		isMissing = m.lacksCosignature(r)
		delay = followerDelayMillis
	}

	state := &r.exchange
	switch {
	case !isMissing:
		state.backoff = 0
	case state.backoff == 0:
		state.backoff = delay
		state.retryAt = m.now + delay
	case state.retryAt <= m.now+tickJitterMillis:
		state.retryAt = m.now + state.backoff
		state.backoff = min(2*state.backoff, exchangeDelayMillisMax)
		m.emit(StartExchange{r.name})
	}
}

// hastenRetry makes an exchange with r due, if anything is missing at the next check.
func (m *Machine) hastenRetry(r *regionState) {
	r.exchange.backoff = exchangeDelayMillisMin
	r.exchange.retryAt = m.now
}

// postponeRetry resets the retry timer for r, because a new cosignature shows that r is reachable. On a leader, it does
// nothing if r lacks evidence or has acknowledged no certificate recently. Steady traffic would delay those forever.
func (m *Machine) postponeRetry(r *regionState) {
	isAckRecent := m.now-r.exchange.ackedAt < exchangeDelayMillisMax
	if !m.leading || (isAckRecent && len(m.listUnackedEvidence(r)) == 0) {
		r.exchange.backoff = 0
	}
}

// lacksCertificate reports whether another region, r, has not acknowledged this region's latest certificate.
func (m *Machine) lacksCertificate(r *regionState) bool {
	return !r.isOwn && r.exchange.ackedCertifiedSize < m.own.certifiedSize
}

// listUnackedEvidence returns the regions against which this node has evidence that another region, r, has not
// acknowledged.
func (m *Machine) listUnackedEvidence(r *regionState) []string {
	if r.isOwn {
		return nil
	}
	return slices.DeleteFunc(m.regionsWithEvidence(), func(accused string) bool {
		return slices.Contains(r.exchange.ackedEvidence, accused)
	})
}

// TakeRequest returns the request for an exchange with the named region: the checkpoint in flight, the latest
// certificate and the evidence, as far as that region lacks them. It returns nil if there is nothing to send.
func (m *Machine) TakeRequest(name string) *Exchange {
	other, ok := m.regions[name]
	if !ok {
		return nil
	}

	request := m.newExchange(other)
	if m.lacksCosignature(other) {
		request.Messages = append(request.Messages, m.encodeMessage(KindCheckpoint, m.own.inFlight.note))
	}

	// Waiting clients cause hundreds of exchanges a second, and a certificate has a signature of most regions.
	if m.lacksCertificate(other) && other.exchange.certificateDueAt <= m.now+tickJitterMillis {
		other.exchange.certificateDueAt = m.now + exchangeDelayMillisMin
		request.Messages = append(request.Messages, m.encodeMessage(KindCertificate, m.own.certificate))
	}

	for _, accused := range m.listUnackedEvidence(other) {
		if len(request.Messages) < ExchangeMessagesMax {
			request.Messages = append(request.Messages, m.encodeEvidence(m.regions[accused]))
		}
	}

	if len(request.Messages) == 0 {
		return nil
	}
	return request
}

// newExchange returns a request or response for another region that has no messages yet.
func (m *Machine) newExchange(other *regionState) *Exchange {
	return &Exchange{
		Version:   exchangeVersion,
		Region:    m.cfg.Region,
		To:        other.name,
		Document:  m.cfg.Document.Version,
		Certified: other.certified.Size,
		Evidence:  m.regionsWithEvidence(),
	}
}

// receiveExchange processes a request or response of the named region. It records what that region acknowledges, and
// then processes its messages. It ignores an exchange that is malformed or under another federation document.
func (m *Machine) receiveExchange(name string, x *Exchange) error {
	other, ok := m.regions[name]
	if !ok || other.isOwn || !m.isUsable(x) {
		m.counts.Other++
		return nil
	}

	// A region that keeps sending requests must not look up to date while it gets no certificates.
	if x.Certified > other.exchange.ackedCertifiedSize || x.Certified >= m.own.certifiedSize {
		other.exchange.ackedAt = m.now
	}

	other.exchange.ackedCertifiedSize = x.Certified
	other.exchange.ackedEvidence = slices.Clone(x.Evidence)
	for _, data := range x.Messages {
		if err := m.receiveMessage(data); err != nil {
			return err
		}
	}
	return nil
}

func (m *Machine) isUsable(x *Exchange) bool {
	return x != nil && x.Check() == nil && x.Document == m.cfg.Document.Version
}

// handleRequest processes a request of the named region, and holds it for [Machine.maybeRespond].
func (m *Machine) handleRequest(name string, request *Exchange) error {
	other, ok := m.regions[name]
	if !ok || other.isOwn {
		m.counts.Other++
		return nil
	}

	other.exchange.request = &heldRequest{}
	if m.isUsable(request) {
		other.exchange.request.size = findCheckpointSize(request)
	}

	// That region may be back after an outage, during which the retries have become rare.
	if other.exchange.backoff == exchangeDelayMillisMax {
		m.hastenRetry(other)
	}
	return m.receiveExchange(name, request)
}

// findCheckpointSize returns the size of the checkpoint that a request begins with, or 0. It does not verify the
// signature, because the size only selects the response.
func findCheckpointSize(request *Exchange) int64 {
	if len(request.Messages) == 0 {
		return 0
	}

	message, err := DecodeMessage(request.Messages[0])
	if err != nil || message.Kind != KindCheckpoint {
		return 0
	}

	c, err := checkpoint.ParseUnverified(message.Payload)
	if err != nil {
		return 0
	}
	return c.Size
}

// maybeRespond responds to the held request of origin, unless this node is the leader and may still vote for its
// checkpoint. A follower responds at once, from the applied votes.
func (m *Machine) maybeRespond(origin *regionState) error {
	request := origin.exchange.request
	if request == nil {
		return nil
	}

	var message []byte
	var err error
	switch {
	case request.size == 0:
	case request.size <= origin.certified.Size:
		// The origin's leader may have published this certificate and crashed before its Raft committed it. Nobody
		// cosigns a certified checkpoint again, so the origin needs it back.
		message = m.encodeMessage(KindCertificate, origin.certificate)
	case request.size <= origin.lastVotedSize():
		message, err = m.cosignLastVote(origin)
	case request.size == origin.sentRefusal.size:
		message = origin.refusalMessage
	}

	awaitsVote := message == nil && request.size > 0 && m.mayVoteFor(origin)
	if err != nil || awaitsVote {
		return err
	}

	response := m.newExchange(origin)
	if message != nil {
		response.Messages = [][]byte{message}
	}
	origin.exchange.request = nil
	m.emit(Respond{origin.name, response})
	return nil
}
