package accounting

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// A tally is the [limitUsage] of one value of an argument in one period. The state knows the value only by its
// [outcome.Tag].

// LimitKey is the state's record of the secret with which the leader makes tags. It is zero if there has been none.
type LimitKey struct {
	_           struct{} `cbor:",toarray"`
	Entry       int64    // index of the entry that has the secret as an attachment
	Digest      [32]byte // of that attachment
	UntilMillis int64    // log time at which its month ends. Every period lies within one month.
}

// IsCurrent reports whether the key is valid at a log time.
func (k *LimitKey) IsCurrent(logMillis int64) bool { return logMillis < k.UntilMillis }

// LoadLimitKey returns the record of the latest key.
func LoadLimitKey(from store.Getter) (key LimitKey, err error) {
	_, err = kv.Load(from, stateLimitKey.Key(""), &key)
	return key, err
}

// SaveLimitKey records that the current entry has the key for the rest of the month.
func SaveLimitKey(ex *module.Exec, digest [32]byte) error {
	_, end := effect.Month.Bounds(ex.Now.LogMillis)
	return kv.Save(ex.Tx, stateLimitKey.Key(""), &LimitKey{Entry: ex.EntryIndex, Digest: digest, UntilMillis: end})
}

// EndErasedLimitKey ends the key if it is among the erased attachments, so that the leader starts another. That is how
// operators replace a lost key. It restarts the tallies.
func EndErasedLimitKey(ex *module.Exec, erased [][32]byte) error {
	key, err := LoadLimitKey(ex.Tx)
	if err != nil || key.Entry == 0 || !slices.Contains(erased, key.Digest) {
		return err
	}
	key.UntilMillis = 0
	return kv.Save(ex.Tx, stateLimitKey.Key(""), &key)
}

// AreTagsCurrent reports whether each tag is for an active rule, and was made for its current period with the current
// key. A tag from just before midnight would otherwise be a second counter.
func AreTagsCurrent(ex *module.Exec, tags []outcome.Tag) (bool, error) {
	if len(tags) == 0 {
		return true, nil
	}
	key, err := LoadLimitKey(ex.Tx)
	if err != nil || !key.IsCurrent(ex.Now.LogMillis) {
		return false, err
	}

	rules := ex.Policy.Rules
	for _, tag := range tags {
		i := slices.IndexFunc(rules, func(r effect.Rule) bool { return r.Name == tag.Rule && r.Above.Each != "" })
		if i < 0 || tag.Key != key.Entry {
			return false, nil
		}
		if start, _ := rules[i].Above.Per.Bounds(ex.Now.LogMillis); tag.Start != start {
			return false, nil
		}
	}
	return true, nil
}

// explainMissingTag returns how a call exceeds a limit for whose values it has no tag. An empty tag says that the call
// has the values, but the leader lacks the key.
func explainMissingTag(ex *module.Exec, analysis *outcome.Analysis, rule *effect.Rule) (*outcome.Excess, error) {
	excess := toolcall.Uncountable(&rule.Above)
	isOfRule := func(tag outcome.Tag) bool { return tag.Rule == rule.Name }
	if analysis == nil || !slices.ContainsFunc(analysis.Tags, isOfRule) {
		return excess, nil
	}

	key, err := LoadLimitKey(ex.Tx)
	excess.LostKey = fmt.Sprintf("%x", key.Digest)
	return excess, err
}

// tallyKey sorts tallies by the end of their period, so that those that have ended come first.
func tallyKey(endMillis int64, sharer, tag string) []byte {
	return stateTally.Key(fmt.Sprintf("%012x%.16x", endMillis, sha256.Sum256([]byte(sharer+"\x00"+tag))))
}

// dropEndedTallies deletes two tallies whose period has ended. It runs whenever one is added, so the state never has
// more tallies than were in use at one time.
func dropEndedTallies(ex *module.Exec) error {
	// Continue after the last one, because a store is slow to skip deleted keys. Log time never goes back, so no
	// tally can be added before it.
	var last string
	if _, err := kv.Load(ex.Tx, stateTallyDropped.Key(""), &last); err != nil {
		return err
	}

	var ids []string
	prefix, _ := stateTally.Range()
	upper := stateTally.Key(fmt.Sprintf("%012x", ex.Now.LogMillis+1))
	err := ex.Tx.Scan(stateTally.After(last), upper, func(key, _ []byte) error {
		if ids = append(ids, string(key[len(prefix):])); len(ids) == 2 {
			return store.ErrStopScan
		}
		return nil
	})
	if len(ids) == 0 {
		return err
	}

	for _, id := range ids {
		ex.Tx.Delete(stateTally.Key(id))
	}
	return errors.Join(err, kv.Save(ex.Tx, stateTallyDropped.Key(""), ids[len(ids)-1]))
}

// sweepTally deletes a tally whose period has ended, in case no new ones do.
func sweepTally(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.ParentTx, stateTally.Key(id), func(usage *limitUsage) bool {
		_, end := usage.Per.Bounds(usage.StartMillis)
		return end <= ex.Now.LogMillis
	})
}
