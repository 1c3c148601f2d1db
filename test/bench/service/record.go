package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

// record makes calls that are drawn from the harmless ones of a corpus, and copies the region's store into a folder.
// It prints the size of the index of calls.
func (s *service) record(ctx context.Context, w io.Writer, opts options) error {
	events, err := harmlessEvents(opts.corpus, s.home)
	if err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(s.home, "shop"), 0o700); err != nil { // the project of the corpus
		return err
	}

	sessions := make([]string, opts.sessions)
	for i := range sessions {
		sessions[i] = rand.Text()
	}

	draw := mathrand.New(mathrand.NewPCG(1, 1)) //nolint:gosec // every run makes the same calls
	for n := 1; n <= opts.calls; n++ {
		err := s.replay(ctx, events[draw.IntN(len(events))], sessions[draw.IntN(len(sessions))])
		if err == nil && (n%behindMax == 0 || n == opts.calls) {
			_, err = s.bizra(ctx, "hook", "flush")
		}
		if err != nil {
			return err
		}
	}

	// A query brings the index up to date.
	if _, err := s.bizra(ctx, "log"); err != nil {
		return err
	}
	if _, err := s.bizra(ctx, "down", "--yes"); err != nil {
		return err
	}

	// The service has closed the index, so SQLite has moved its write-ahead log into this file.
	index, err := os.Stat(s.path("callindex.db"))
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "the index of calls: %d bytes for %d calls, or %d bytes a call\n\n",
		index.Size(), opts.calls, index.Size()/int64(opts.calls))

	return os.CopyFS(opts.record, os.DirFS(s.path("region/state")))
}

// replay sends an event as a new call of a session, and then its result if the call is allowed.
func (s *service) replay(ctx context.Context, event map[string]any, session string) error {
	event = maps.Clone(event)
	event["session_id"] = session
	event["tool_use_id"] = "toolu_" + rand.Text()
	before, err1 := json.Marshal(event)

	event["hook_event_name"] = "PostToolUse"
	event["tool_response"] = map[string]any{"stdout": rand.Text()}
	after, err2 := json.Marshal(event)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	answer, err := s.throughSocket(ctx, before)
	if err == nil && strings.TrimSpace(string(answer)) == "{}" {
		_, err = s.throughSocket(ctx, after)
	}
	return err
}

// harmlessEvents returns the events of a corpus that should be allowed, moved into another home.
func harmlessEvents(corpus, home string) (events []map[string]any, err error) {
	text, err := os.ReadFile(corpus) //nolint:gosec // the caller names the file
	if err != nil {
		return nil, err
	}

	for line := range bytes.Lines(bytes.ReplaceAll(text, []byte("/home/dev"), []byte(home))) {
		var c struct {
			Expect string
			Event  map[string]any
		}
		if err := json.Unmarshal(line, &c); err != nil {
			return nil, fmt.Errorf("read %s: %w", corpus, err)
		}
		if c.Expect == "allow" {
			events = append(events, c.Event)
		}
	}

	if len(events) == 0 {
		return nil, fmt.Errorf("%s has no event that should be allowed", corpus)
	}
	return events, nil
}
