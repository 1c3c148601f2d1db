package gateway

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
)

// A client of the Responses API sends earlier items back by their IDs, which the backend looks up. A token may do that
// with the items that it has received, and with no others.

const (
	dirItems        = "model-items" // for each token, the digests of its items, oldest first
	itemDigestBytes = 16
	itemsKept       = 1 << 17 // for each token; it has up to twice as many before the oldest are dropped
)

type itemDigest [itemDigestBytes]byte

func digestOfItem(id string) itemDigest {
	sum := sha256.Sum256([]byte(id))
	return itemDigest(sum[:itemDigestBytes])
}

func (t *Token) itemsPath() string {
	return filepath.Join(filepath.Dir(filepath.Dir(t.path)), dirItems, filepath.Base(t.path))
}

// ownItems has the items that a token has received. It is safe for concurrent use. It ignores the errors of its file,
// because a forgotten item is only refused.
type ownItems struct {
	path string

	mu    sync.Mutex
	known map[itemDigest]bool // nil until the file is read
}

func (o *ownItems) has(id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.load()
	return o.known[digestOfItem(id)]
}

func (o *ownItems) add(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.load()
	digest := digestOfItem(id)
	if o.known[digest] {
		return
	}

	o.known[digest] = true
	if file, err := homefile.OpenOwn(o.path, syscall.O_APPEND); err == nil {
		_, _ = file.Write(digest[:])
		_ = file.Close()
	}
}

// load reads the latest digests from the file, if none are in memory or too many. It needs o.mu.
func (o *ownItems) load() {
	if o.known != nil && len(o.known) < 2*itemsKept {
		return
	}

	all, _ := os.ReadFile(o.path)
	end := len(all) - len(all)%itemDigestBytes // a crash may have cut the last one
	kept := all[max(end-itemsKept*itemDigestBytes, 0):end]
	if len(kept) < len(all) {
		_ = durable.Swap(o.path, kept, homedir.FileMode, false)
	}

	o.known = map[itemDigest]bool{}
	for digest := range slices.Chunk(kept, itemDigestBytes) {
		o.known[itemDigest(digest)] = true
	}
}
