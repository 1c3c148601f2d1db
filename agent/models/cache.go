package models

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/userhome"
)

const (
	fileCache       = "models-cache.json"
	cacheEntriesMax = 256
)

// cache has the digest of each version of a file of weights, and the models that each URL listed last. The service and
// the commands share it through a file. Hashing a model takes seconds, so no request waits for that.
type cache struct {
	path   string
	wanted chan string // files to hash

	mu      sync.Mutex
	entries map[string]string
}

func newCache(dir string) *cache {
	return &cache{
		path:    filepath.Join(dir, fileCache),
		wanted:  make(chan string, backendsMax),
		entries: map[string]string{},
	}
}

// load adds the entries of other processes. The caller holds mu.
func (c *cache) load() {
	text, _ := readStart(c.path, 2*surveyBytesMax)
	if json.Unmarshal(text, &c.entries); c.entries == nil || len(c.entries) >= cacheEntriesMax { //nolint:errcheck // it is only a cache
		c.entries = map[string]string{}
	}
}

func (c *cache) get(key string) (value string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.entries[key]; !ok {
		c.load()
	}
	value, ok = c.entries[key]
	return value, ok
}

func (c *cache) put(key, value string) {
	if was, ok := c.get(key); ok && was == value {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.load()
	c.entries[key] = value
	text, _ := json.Marshal(c.entries)           // strings always encode
	_ = durable.Swap(c.path, text, 0o600, false) // this process still has the entry
}

// fileStamp identifies the present version of a file. It is "" if there is no such file.
func fileStamp(file string) string {
	info, err := os.Stat(file)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return fmt.Sprintf("%d %d %s", info.Size(), info.ModTime().UnixNano(), file)
}

// digest returns the digest of weights, which are a digest or a file. It returns "" until a file is hashed.
func (c *cache) digest(weights string) string {
	if !isRooted(weights) {
		return weights
	}

	version := fileStamp(userhome.ExpandTilde(weights))
	digest, ok := c.get(version)
	if !ok && version != "" {
		select {
		case c.wanted <- userhome.ExpandTilde(weights):
		default: // the next request asks again
		}
	}

	return digest
}

func (c *cache) run(ctx context.Context) {
	for {
		select {
		case file := <-c.wanted:
			c.hash(ctx, file)
		case <-ctx.Done():
			return
		}
	}
}

// hash puts a file's digest into the cache. A server chooses the file, so it must be a model and not, say, a short
// secret.
func (c *cache) hash(ctx context.Context, file string) {
	before := fileStamp(file)
	if _, ok := c.get(before); ok || before == "" {
		return
	}

	start, _ := readStart(file, 4)
	isOnePart := strings.Contains(file, "-00001-of-") // one part is not the model
	if string(start) != "GGUF" || isOnePart {
		c.put(before, "")
		return
	}

	f, err := os.Open(file) //nolint:gosec // see above
	if err != nil {
		return
	}
	defer f.Close()
	defer context.AfterFunc(ctx, func() { _ = f.Close() })()

	sum := sha256.New()
	if _, err := io.Copy(sum, f); err == nil && fileStamp(file) == before {
		c.put(before, fmt.Sprintf("sha256:%x", sum.Sum(nil)))
	}
}

// readStart returns the first bytes of a file. It does not wait for the writer of a pipe.
func readStart(path string, n int64) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) //nolint:gosec // the caller chooses
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, n))
}
