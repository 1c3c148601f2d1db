package attest

import (
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
)

// The kinds of message that can be missing between this region and another.
const (
	awaitedCosignature = iota // its cosignature of a checkpoint of this region
	awaitedCheckpoint         // its checkpoint of a seal that the mirror has executed
	awaitedCertificate        // its certificate of a checkpoint that this region has cosigned
	awaitedEvidence           // its confirmation that it has this region's evidence
	awaitedKinds
)

// exchangeEvidenceMax limits the evidence that is read from one exchange. The next exchange brings the rest.
const exchangeEvidenceMax = 4

// awaitedMessage is the oldest missing message of one kind. Each kind has its own schedule, so that steady traffic of
// one kind neither delays nor speeds up the exchange that recovers another.
type awaitedMessage struct {
	id         int64 // changes when the message arrives; 0 if nothing is missing
	exchangeAt int64 // time of the next exchange
	backoff    int64 // milliseconds between exchanges
}

// missingMessages returns, for each kind, an ID of the oldest message that is missing between this region and the
// other, or 0 if none is. An ID is only compared with the previous one, to detect progress. It is a ledger size or, for
// evidence of equivocation, the number of accused regions whose evidence the other lacks.
func (m *Machine) missingMessages(other *regionState) (ids [awaitedKinds]int64) {
	if other.isOwn {
		return ids
	}

	for _, s := range m.own.uncertified {
		if _, has := s.cosignatures[other.name]; !has {
			ids[awaitedCosignature] = s.size
			break
		}
	}

	// This node's replay of the other's ledger has reached a checkpoint, but its signed form has not arrived.
	if other.awaitsCheckpoint {
		ids[awaitedCheckpoint] = max(other.lastVotedSize(), other.certified.Size) + 1
	}
	if other.evidence == nil && other.lastVotedSize() > other.certified.Size {
		// This region has voted to cosign a checkpoint, and waits for its certificate. Keep the ID until that arrives.
		// Otherwise, anybody could restart the retry timer by replaying older certificates.
		ids[awaitedCertificate] = other.awaited[awaitedCertificate].id
		if ids[awaitedCertificate] <= other.certified.Size {
			ids[awaitedCertificate] = other.lastVotedSize()
		}
	}

	// Count the evidence that the other region has not confirmed receiving.
	for _, name := range m.regionNames {
		if name != other.name && m.regions[name].evidenceRecorded && !slices.Contains(other.ackedEvidence, name) {
			ids[awaitedEvidence]++
		}
	}

	return ids
}

// updateAwaited restarts the timer of each kind of message whose oldest missing one has changed since the last call.
// That gives gossip time to deliver the message before it is requested from r directly.
func (m *Machine) updateAwaited(r *regionState) {
	for kind, id := range m.missingMessages(r) {
		if id != r.awaited[kind].id {
			r.awaited[kind] = awaitedMessage{id: id, exchangeAt: m.now + exchangeDelayMillisMin}
		}
	}
}

// requestExchangeIfDue requests an exchange with r, a direct call in which each region sends what the other lacks, if a
// message is still missing after gossip has had time to deliver it. Further requests for the same message back off
// exponentially.
func (m *Machine) requestExchangeIfDue(r *regionState) {
	m.updateAwaited(r)

	isDue := func(a awaitedMessage) bool { return a.id != 0 && a.exchangeAt <= m.now+tickJitterMillis }
	if !slices.ContainsFunc(r.awaited[:], isDue) {
		return
	}

	for kind := range r.awaited {
		if a := &r.awaited[kind]; isDue(*a) {
			a.backoff = min(max(2*a.backoff, exchangeDelayMillisMin), exchangeDelayMillisMax)
			a.exchangeAt = m.now + a.backoff
		}
	}
	m.emit(RequestExchange{r.name})
}

// requestExchangeNow requests an exchange with r, a direct call in which each region sends what the other lacks, if any
// message is missing. It skips the usual wait for gossip: a new leader uses it to fetch what r sent to the previous
// leader, which r will not gossip again.
func (m *Machine) requestExchangeNow(r *regionState) {
	for kind, id := range m.missingMessages(r) {
		r.awaited[kind] = awaitedMessage{id: id, exchangeAt: m.now}
	}
	m.requestExchangeIfDue(r)
}

// handleExchange processes the request or response that the named region sent in an exchange, a direct call in which
// each region sends what gossip did not deliver to the other. It records which certificate of this region and which
// evidence of equivocation that region has, so that they are not sent again, and then processes its messages. It
// ignores an exchange that is malformed or under another federation document.
func (m *Machine) handleExchange(name string, x *Exchange) error {
	other, ok := m.regions[name]
	usable := x != nil && x.Check() == nil && x.Document == m.cfg.Document.Version
	if !usable || !ok || other.isOwn {
		m.counts.Other++
		return nil
	}

	other.ackedCertifiedSize = x.Certified
	other.ackedEvidence = slices.Clone(x.Evidence)
	other.lacksOwnCertificate = false

	// Each message costs a signature check, so read no more of each kind than an honest node can send.
	remaining := map[Kind]int{
		KindCheckpoint:  fsm.UncertifiedSealsMax,
		KindCosignature: attestation.LockVotesMax,
		KindCertificate: 2,
		KindRefusal:     1,
		KindEvidence:    exchangeEvidenceMax,
	}
	for _, data := range x.Messages {
		if s, err := DecodeMessage(data); err == nil {
			if remaining[s.Kind] == 0 {
				m.counts.Useless++
				continue
			}
			remaining[s.Kind]--
			// A region sends only checkpoints for which it has no certificate. If this node has one, [Machine.Exchange]
			// sends it back.
			if s.Kind == KindCheckpoint && other.isCertified(s.Payload) {
				other.lacksOwnCertificate = true
			}
		}
		if err := m.receiveMessage(data); err != nil {
			return err
		}
	}

	return nil
}

// isCertified reports whether note is a signed checkpoint of r that the latest known certificate of r covers. It does
// not verify the signature.
func (r *regionState) isCertified(note []byte) bool {
	c, err := parseNoteBody(note)
	return err == nil && c.Region() == r.name && c.Size <= r.certified.Size
}

// Exchange returns the messages that the named region may lack because gossip lost them, as many as fit: certificates,
// checkpoints that it has not cosigned, this region's cosignatures and refusal for its checkpoints, and evidence of
// equivocation. The result is sent to that region as a request, or as the response once its request was passed to
// [Machine.Step]. An error means that this node's keys failed, as in Step.
func (m *Machine) Exchange(name string) (*Exchange, error) {
	exchange := &Exchange{
		Version:  exchangeVersion,
		Region:   m.cfg.Region,
		Document: m.cfg.Document.Version,
		Evidence: m.regionsWithEvidence(),
	}

	other, ok := m.regions[name]
	if !ok || other.isOwn {
		return exchange, nil
	}

	exchange.Certified = other.certified.Size
	total := 0
	add := func(data []byte) {
		if len(exchange.Messages) < ExchangeMessagesMax && total+len(data) <= ExchangeBytesMax {
			exchange.Messages = append(exchange.Messages, data)
			total += len(data)
		}
	}

	// The other region's leader may have published its certificate and crashed before its Raft committed it. Without
	// it, that region is stuck: nobody cosigns a certified checkpoint again, and it makes no new checkpoints while too
	// many are uncertified.
	if other.lacksOwnCertificate {
		add(m.encodeMessage(KindCertificate, other.certificate))
	}
	if m.own.certificate != nil && other.ackedCertifiedSize < m.own.certifiedSize {
		add(m.encodeMessage(KindCertificate, m.own.certificate))
	}

	for _, s := range m.own.uncertified {
		if _, has := s.cosignatures[name]; !has {
			add(m.encodeMessage(KindCheckpoint, s.note))
		}
	}

	cosignatures, err := m.cosignUncertifiedVotes(other)
	if err != nil {
		return nil, err
	}

	for _, cosignature := range cosignatures {
		add(cosignature)
	}

	if other.refusalMessage != nil && other.sentRefusal.size > other.certified.Size {
		add(other.refusalMessage)
	}

	for _, origin := range exchange.Evidence {
		if !slices.Contains(other.ackedEvidence, origin) {
			add(m.encodeEvidence(m.regions[origin]))
		}
	}

	return exchange, nil
}

// cosignUncertifiedVotes returns the encoded cosignatures for the checkpoints of r that this region has voted to
// cosign, and that no known certificate covers. It omits signatures that are not ready, and returns none if there is
// evidence that r has equivocated.
func (m *Machine) cosignUncertifiedVotes(r *regionState) ([][]byte, error) {
	if r.evidence != nil {
		return nil, nil
	}

	var messages [][]byte
	for _, n := range r.votes {
		if n.Size <= r.certified.Size || !m.isUnderActiveDocument(&n.Checkpoint) {
			continue
		}
		message, err := m.cosignVote(r, n.Checkpoint)
		if err != nil {
			return nil, err
		}
		if message != nil {
			messages = append(messages, message)
		}
	}

	return messages, nil
}
