package gossip

import (
	"sync"
	"time"
)

// Limits of each of the cache's two generations.
const (
	cachedResultsMax = 8192
	cachedResultTTL  = 10 * time.Minute
)

// resultCache remembers which payloads were accepted or rejected, so that a repeated or replayed payload is neither
// validated nor relayed again. When the newer of its two generations is full or old, the older one is dropped.
type resultCache struct {
	mu         sync.Mutex
	newer      map[payloadKey]bool // whether the payload was accepted
	older      map[payloadKey]bool
	newerSince time.Time
}

// payloadKey is the start of the hash in a [MessageID]. It is the same for every attempt.
type payloadKey [16]byte

func payloadKeyOf(messageID string) payloadKey {
	return payloadKey([]byte(messageID[:len(payloadKey{})]))
}

func (c *resultCache) get(key payloadKey) (accepted, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	accepted, ok = c.newer[key]
	if ok {
		return accepted, true
	}
	accepted, ok = c.older[key]
	return accepted, ok
}

func (c *resultCache) put(key payloadKey, accepted bool, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newer == nil || len(c.newer) >= cachedResultsMax || now.Sub(c.newerSince) >= cachedResultTTL {
		c.older = c.newer
		c.newer = make(map[payloadKey]bool)
		c.newerSince = now
	}
	c.newer[key] = accepted
}
