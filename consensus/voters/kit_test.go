package voters

import (
	"context"
	"crypto/sha256"
	"time"
)

const startMillis = 1_700_000_000_000

func sumFor(number int64, what string) SealDigest {
	return SealDigest{Number: number, Size: 10 * (number + 1), Body: sha256.Sum256([]byte(what))}
}

// sleep waits for d or until the context ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
