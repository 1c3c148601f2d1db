package node

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	limitKeyTimeout = 3 * time.Second
	limitKeyText    = "The salt of this text is the key of the limits."
)

var errLimitKeyLost = errors.New("the month's key is not among the attachments")

// taggingAnalyzer adds the tags of limits to the leader's analysis.
type taggingAnalyzer struct {
	*leaderanalysis.Engine
	node *Node

	mu     sync.Mutex
	secret attachment.Attachment // the last that was read
	warned time.Time
}

// Analyze implements [submit.Analyzer].
func (a *taggingAnalyzer) Analyze(
	policy *constitution.Policy, data pci.Value, attachments []attachment.Attachment, signedMicros int64, yield func(),
) *outcome.Analysis {
	analysis := a.Engine.Analyze(policy, data, attachments, signedMicros, yield)
	if analysis == nil || len(analysis.Values) == 0 {
		return analysis
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	key, logMillis, err := a.loadSecret()
	if err != nil && time.Since(a.warned) > time.Minute {
		a.warned = time.Now()
		a.node.log.Warn("cannot count calls toward limits with `each`", "error", err)
	}

	// The state machine denies an analysis without a policy as stale, which tells the sender to try again.
	if err != nil && !errors.Is(err, errLimitKeyLost) {
		return &outcome.Analysis{}
	}

	analysis.Tags = leaderanalysis.Tags(policy.Rules, analysis.Values, a.secret.Salt, key.Entry, logMillis)
	analysis.Values = nil
	for i := 0; i < len(analysis.Tags) && err != nil; i++ {
		analysis.Tags[i].Tag = "" // the call exceeds the limit
	}
	return analysis
}

// loadSecret makes a.secret the key of the current month, and starts one if there is none.
func (a *taggingAnalyzer) loadSecret() (key accounting.LimitKey, logMillis int64, err error) {
	key, logMillis, err = a.node.readLimitKey()
	if err == nil && !key.IsCurrent(logMillis) {
		if err = a.startKey(key.Digest); err == nil {
			key, logMillis, err = a.node.readLimitKey()
		}
	}

	if err == nil && a.secret.Sum() != key.Digest {
		a.secret, err = a.node.readLimitSecret(&key)
	}
	return key, logMillis, err
}

// readLimitKey returns the record of the latest key, and the present log time.
func (n *Node) readLimitKey() (key accounting.LimitKey, logMillis int64, err error) {
	err = fsm.WithView(n.state, func(v *fsm.View) (err error) {
		key, logMillis, err = v.LimitKey(n.cfg.Env.Wall().UnixMilli())
		return err
	})
	return key, logMillis, err
}

// readLimitSecret returns the attachment of a key. The error may match errLimitKeyLost.
func (n *Node) readLimitSecret(key *accounting.LimitKey) (attachment.Attachment, error) {
	voter := n.voter.raft.Load()
	if voter == nil {
		return attachment.Attachment{}, errors.New("this node is not a voter")
	}

	records, _, err := voter.AttachmentsFrom(key.Entry, key.Entry, attachment.SubmissionBytesMax)
	for i := range records {
		if records[i].Attachment.Sum() == key.Digest {
			return records[i].Attachment, nil
		}
	}
	if err == nil || errors.Is(err, attachmentstore.ErrDamaged) {
		err = fmt.Errorf("%w: %s", errLimitKeyLost, outcome.RestartLimitsAdvice(hex.EncodeToString(key.Digest[:])))
	}
	return attachment.Attachment{}, err
}

// describeLimitKey returns nil unless the region has a key for this month.
func (n *Node) describeLimitKey() *wire.LimitKeyStatus {
	key, logMillis, err := n.readLimitKey()
	if err != nil || !key.IsCurrent(logMillis) {
		return nil
	}

	_, err = n.readLimitSecret(&key)
	return &wire.LimitKeyStatus{Digest: hex.EncodeToString(key.Digest[:]), Lost: errors.Is(err, errLimitKeyLost)}
}

// startKey records a new random key, which erases the previous one.
func (a *taggingAnalyzer) startKey(previous [32]byte) error {
	n := a.node
	secret := attachment.Attachment{Text: limitKeyText}
	_, _ = rand.Read(secret.Salt[:]) // it never fails
	digest, err1 := secret.Digest()
	data, err2 := pci.FromGo(map[string]any{
		"region": n.dataDir.Identity.Region, "key": digest.Fields(), "previous": hex.EncodeToString(previous[:]),
	})
	keys, err3 := n.keys.regionKeys()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	proof, err := pci.Sign(pci.Draft{
		AgentType: pci.AgentSAT, AgentID: outcome.OperatorID(keys.Log.Public()), Timestamp: n.cfg.Env.Wall(),
		Action: action.RegionLimitKey, Data: data, PolicyHash: n.Document().PolicyHash(), IhsanScore: 1, SNRScore: 1,
	}, keys.Log)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(submit.WithSource(n.ctx, "limit key"), limitKeyTimeout)
	defer cancel()
	results, err := n.Submit(ctx, [][]byte{attachment.Join(proof.Canonical(), []attachment.Attachment{secret})})
	switch {
	case err != nil:
		return err
	case results[0].Reject != nil:
		return results[0].Reject
	case !results[0].Receipt.Accepted():
		return errors.New(results[0].Receipt.Reason)
	}
	a.secret = secret
	return nil
}

// retireLimitKey replaces, and so erases, a key whose month is over, even if no call needs a new one.
func (n *Node) retireLimitKey() {
	if voter := n.voter.raft.Load(); voter == nil || !voter.IsLeader() {
		return
	}

	key, logMillis, err := n.readLimitKey()
	if err != nil || key.Entry == 0 || key.IsCurrent(logMillis) {
		return
	}
	if err := (&taggingAnalyzer{node: n}).startKey(key.Digest); err != nil {
		n.log.Warn("cannot erase last month's key of the limits", "error", err)
	}
}
