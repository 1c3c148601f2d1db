package region

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// logBuffer collects log messages.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (w *logBuffer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(p)
}

func (w *logBuffer) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.text.Reset()
	return w.text.String()
}

// TestUnresponsiveVoters_LogsOutageRarely checks that the leader logs once that a voter is down, repeats it rarely, and
// logs once that it is back. Raft itself would log about 40 KB a minute.
func TestUnresponsiveVoters_LogsOutageRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := map[raft.ServerID]*logBuffer{}
		c := newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			if logs[id] == nil {
				logs[id] = &logBuffer{}
			}
			cfg.Logger = slog.New(slog.NewTextHandler(logs[id], nil))
		})

		c.start()
		leader := c.awaitLeader(10 * time.Second)
		down := c.others(leader)[0]
		logs[leader.id].take()
		c.crash(down)
		<-time.After(25 * time.Minute)
		gone := logs[leader.id].take()
		if strings.Count(gone, "voter is not responding") != 1 || strings.Count(gone, "voter is still not responding") != 2 || !strings.Contains(gone, string(down.id)) || len(gone) > 2<<10 {
			t.Errorf("in 25 minutes the leader logged %d bytes:\n%s", len(gone), gone[:min(len(gone), 4<<10)])
		}

		c.restart(down)
		check.Eventually(t, time.Minute, "the voter to catch up", func() bool {
			return down.current().Status().CommitIndex > 0
		})
		<-time.After(10 * time.Second)
		if back := logs[leader.id].take(); strings.Count(back, "voter is responding again") != 1 {
			t.Errorf("the log does not say that it is back:\n%s", back)
		}

		// Without a majority, a voter starts elections again and again.
		for _, n := range c.others(leader) {
			c.crash(n)
		}

		<-time.After(10 * time.Second)
		logs[leader.id].take()
		<-time.After(10 * time.Minute)
		if alone := logs[leader.id].take(); len(alone) > 2<<10 {
			t.Errorf("without a majority it logged %d bytes in 10 minutes:\n%s",
				len(alone), alone[:min(len(alone), 4<<10)])
		}

		for _, n := range c.others(leader) {
			c.restart(n)
		}
		c.stop()
	})
}
