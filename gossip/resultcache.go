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

// resultCache remembers which payloads were accepted or rejected, so that a retransmitted or replayed payload is
// neither validated nor relayed again. It has two generations, and drops the older one when the newer one is full or
// has expired.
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

// put caches a result in the newer generation. If that is full or has expired, it first rotates the generations.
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
