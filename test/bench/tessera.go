package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/transparency-dev/tessera"
	"github.com/transparency-dev/tessera/storage/posix"
	"golang.org/x/mod/sumdb/note"
)

// tesseraCommand is this program's first argument if it serves a Tessera log.
const tesseraCommand = "tessera"

const (
	// Tessera writes a batch once it is full or reaches a maximum age. The size is Tessera's default. The default age,
	// 250 ms, is too long here: 256 clients never fill a batch, so each would wait that long. Far below 50 ms the
	// batches are small, and each one costs a dozen syncs.
	tesseraBatchMax = tessera.DefaultBatchMaxSize
	tesseraBatchAge = 50 * time.Millisecond
	// tesseraCheckpointInterval is the same as a region's.
	tesseraCheckpointInterval = time.Second
)

// tesseraLog is a transparency log: one process that writes to one disk. It stores the same proofs as the region, but
// does not read them.
type tesseraLog struct {
	single
	dir     string
	entries int64 // acknowledged
}

func startTessera(ctx context.Context, r *region, dir string) (*tesseraLog, error) {
	home := filepath.Join(dir, "home")
	s, err := startSingle(ctx, r, filepath.Join(dir, "log"), tesseraCommand, home)
	return &tesseraLog{single: s, dir: home}, err
}

// beTessera serves a log in a folder. It answers once each proof of a request has an index. The POSIX storage assigns
// the index after it has synced the entry, the tiles of the tree and the new size of the tree, and the folders of these
// files.
func beTessera(args []string) error {
	if len(args) != 2 {
		return fmt.Errorf("arguments %q: want an address and a folder", args)
	}

	ctx := context.Background()
	key, _, err := note.GenerateKey(rand.Reader, "bench")
	if err != nil {
		return err
	}

	signer, err := note.NewSigner(key)
	if err != nil {
		return err
	}

	driver, err := posix.New(ctx, posix.Config{Path: args[1]})
	if err != nil {
		return err
	}

	log, _, _, err := tessera.NewAppender(ctx, driver, tessera.NewAppendOptions().WithCheckpointSigner(signer).
		WithCheckpointInterval(tesseraCheckpointInterval).WithBatching(tesseraBatchMax, tesseraBatchAge))
	if err != nil {
		return err
	}

	return serve(args[0], func(ctx context.Context, lines [][]byte) error {
		added := make([]tessera.IndexFuture, len(lines))
		for i, line := range lines {
			added[i] = log.Add(ctx, tessera.NewEntry(line))
		}
		for _, index := range added {
			if _, err := index(); err != nil {
				return err
			}
		}
		return nil
	})
}

func (t *tesseraLog) ask(ctx context.Context, l load, round int) (ask, error) {
	t.entries += int64(l.Requests * l.PerRequest)
	return t.single.ask(ctx, l, round)
}

// settle waits until the published checkpoint covers exactly the acknowledged entries.
func (t *tesseraLog) settle(ctx context.Context) error {
	return await(ctx, "Tessera's checkpoint", func(context.Context) error {
		checkpoint, err := os.ReadFile(filepath.Join(t.dir, "checkpoint"))
		if err != nil {
			return err
		}
		// The first three lines of a checkpoint are the log's name, its size and its root.
		lines := strings.Split(string(checkpoint), "\n")
		if len(lines) < 3 || lines[1] != strconv.FormatInt(t.entries, 10) {
			return fmt.Errorf("%d entries were acknowledged, the checkpoint is %q", t.entries, checkpoint)
		}
		return nil
	})
}
