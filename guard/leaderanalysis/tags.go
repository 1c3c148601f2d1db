package leaderanalysis

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/protocol/outcome"
)

// readValues returns [outcome.Analysis.Values] for the counted rules.
func (c *call) readValues(counted []int) (values map[string]string) {
	for _, i := range counted {
		rule := &c.policy.Rules[i]
		if rule.Above.Each == "" || c.unreadable {
			continue
		}
		if c.yield != nil {
			c.yield()
		}
		if value := condition.Identity(c.args, rule.Above.EachNames(), guard.Decompose); value != "" {
			if values == nil {
				values = map[string]string{}
			}
			values[rule.Name] = value
		}
	}
	return values
}

// Tags returns the tags of a call's values at a log time. keyEntry is the index of the entry that has the secret.
func Tags(
	rules []effect.Rule, values map[string]string, secret [32]byte, keyEntry, logMillis int64,
) (tags []outcome.Tag) {
	for i := range rules {
		rule := &rules[i]
		if value := values[rule.Name]; value != "" {
			start, _ := rule.Above.Per.Bounds(logMillis)
			mac := hmac.New(sha256.New, secret[:])
			fmt.Fprintf(mac, "bizra-limit-tag-v1\x00%s\x00%d\x00%s", rule.Name, start, value)
			tag := fmt.Sprintf("%.16x", mac.Sum(nil))
			tags = append(tags, outcome.Tag{Key: keyEntry, Rule: rule.Name, Start: start, Tag: tag})
		}
	}
	slices.SortFunc(tags, func(a, b outcome.Tag) int { return strings.Compare(a.Rule, b.Rule) })
	return tags
}

// tagHistory checks tags without the secret, which is erased after its month. A leader can exceed a limit only by
// giving one value two tags in a period, or a tag to a call without a value.
type tagHistory struct {
	mu      sync.Mutex
	periods map[string]*tagPeriod // the latest of each rule
}

type tagPeriod struct {
	key, start int64
	tags       map[[sha256.Size]byte]string // by the digest of the value
}

// check compares the tags of a call with those of earlier calls. Pass the calls in the order of the ledger.
func (h *tagHistory) check(tags []outcome.Tag, values map[string]string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.periods == nil {
		h.periods = map[string]*tagPeriod{}
	}

	for _, tag := range tags {
		if values[tag.Rule] == "" {
			return fmt.Errorf("%w: it has a tag for rule %s, but the input has no value", ErrDiffers, tag.Rule)
		}

		if tag.Tag == "" {
			continue // the call has exceeded the limit
		}

		period := h.periods[tag.Rule]
		if period == nil || period.key != tag.Key || period.start != tag.Start {
			period = &tagPeriod{key: tag.Key, start: tag.Start, tags: map[[sha256.Size]byte]string{}}
			h.periods[tag.Rule] = period
		}
		value := sha256.Sum256([]byte(values[tag.Rule]))
		if earlier, seen := period.tags[value]; seen && earlier != tag.Tag {
			return fmt.Errorf("%w: rule %s counted an earlier call with the same value under another tag",
				ErrDiffers, tag.Rule)
		}
		period.tags[value] = tag.Tag
	}
	return nil
}
