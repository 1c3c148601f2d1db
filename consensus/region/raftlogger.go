package region

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogger adapts an slog logger to the hclog interface of Raft and raft-wal. It implements only the methods that
// they call.
type raftLogger struct {
	hclog.Logger // a null logger, for all other methods
	slog         *slog.Logger
	lastLogged   *sync.Map // time.Time by message, for shouldThrottle
}

func newRaftLogger(l *slog.Logger) hclog.Logger {
	return &raftLogger{Logger: hclog.NewNullLogger(), slog: l, lastLogged: new(sync.Map)}
}

// isNoise reports whether a message of Raft should be demoted to the debug level. While a voter is down, Raft logs most
// of these several times a second. [unresponsiveVoters] reports that outage instead.
func isNoise(msg string) bool {
	switch msg {
	case // On a leader:
		"failed to heartbeat to", "failed to appendEntries to", "failed to contact",
		"failed to pipeline appendEntries", "failed to start pipeline replication to",
		"aborting pipeline replication", "opening snapshot", "failed to send snapshot to",
		// Without a leader:
		"failed to make requestVote RPC", "entering candidate state",
		"Election timeout reached, restarting election", "pre-vote campaign failed, waiting for election timeout",
		// With Go structs as arguments:
		"initial configuration", "updating configuration", "pipelining replication",
		// Whenever a voter is behind, as a new one always is:
		"appendEntries rejected, sending older logs", "failed to get previous log",
		// Every minute while attachments arrive. [Region.takeSnapshot] logs real failures:
		"starting snapshot up to", "compacting logs", "no logs to truncate", "failed to take snapshot",
		// Before a leader sends a snapshot. [watchedStore] reports real failures:
		"failed to get log",
		// For a closed connection:
		"failed to decode incoming command", "failed to flush response":
		return true
	}
	return false
}

// snapshotLogInterval is the minimum interval between messages about sending snapshots. A leader retries every few
// seconds while a voter is down.
const snapshotLogInterval = time.Minute

// shouldThrottle reports whether msg is about sending a snapshot, which a leader retries every few seconds while a
// voter is down, and was already logged within snapshotLogInterval. If it lets such a message through, it records the
// time.
func (l *raftLogger) shouldThrottle(msg string) bool {
	if msg != "installing snapshot on" && msg != "failed to install snapshot" && msg != "failed to open snapshot" {
		return false
	}
	last, seen := l.lastLogged.Load(msg)
	if at, _ := last.(time.Time); seen && time.Since(at) < snapshotLogInterval {
		return true
	}
	l.lastLogged.Store(msg, time.Now())
	return false
}

// log writes a message of Raft to slog. It demotes routine and repeated messages to the debug level.
func (l *raftLogger) log(level slog.Level, msg string, args []any) {
	// If the last leader's ID is empty, no leader was lost.
	firstElection := msg == "heartbeat timeout reached, starting election" &&
		slices.Contains(args, any(raft.ServerID("")))
	if firstElection || isNoise(msg) || l.shouldThrottle(msg) {
		level = slog.LevelDebug
	}
	if !l.slog.Enabled(context.Background(), level) {
		return
	}

	// hclog.Format is a format string with its arguments, which slog does not expand.
	for i, arg := range args {
		if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
			format, _ := f[0].(string)
			args[i] = fmt.Sprintf(format, f[1:]...)
		}
	}

	l.slog.Log(context.Background(), level, msg, args...)
}

func (l *raftLogger) Debug(msg string, args ...any) { l.log(slog.LevelDebug, msg, args) }
func (l *raftLogger) Info(msg string, args ...any)  { l.log(slog.LevelInfo, msg, args) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.log(slog.LevelWarn, msg, args) }
func (l *raftLogger) Error(msg string, args ...any) { l.log(slog.LevelError, msg, args) }

func (l *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{Logger: l.Logger, slog: l.slog.With(args...), lastLogged: l.lastLogged}
}
