package injection

import (
	"math"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/pattern"
)

// matcher recognizes the passages of one home. It asks no region, and reads the home's files again only if they have
// changed. The zero value is ready. It is safe for concurrent use.
type matcher struct {
	mu          sync.Mutex
	set         *pattern.Set
	versions    [2]version // of the files that set was read from
	untilMillis int64      // then one of its passages expires
}

// version changes when a file is replaced. It is zero if there is none.
type version struct {
	inode         uint64
	size, changed int64
}

// Match is [pattern.Set.Match] with the passages that are active now.
func (m *matcher) Match(home *settings.Settings, text string) (passage pattern.Known, found bool) {
	return m.activePassages(home).Match(text)
}

func (m *matcher) activePassages(home *settings.Settings) *pattern.Set {
	m.mu.Lock()
	defer m.mu.Unlock()

	paths := [...]string{home.Path(settings.FilePassages), home.Path(fileOwn)}
	versions := [...]version{versionOf(paths[0]), versionOf(paths[1])}
	now := time.Now().UnixMilli()
	if versions == m.versions && now < m.untilMillis {
		return m.set
	}

	var all []pattern.Known
	for _, path := range paths {
		var passages []pattern.Known
		if found, _ := homefile.ReadIfWhole(path, &passages); found { // a damaged file must not stop any call
			all = append(all, passages...)
		}
	}

	m.set = pattern.NewSet(all, now)
	m.versions = versions
	m.untilMillis = math.MaxInt64
	for _, passage := range all {
		if passage.UntilMillis > now {
			m.untilMillis = min(m.untilMillis, passage.UntilMillis)
		}
	}
	return m.set
}

func versionOf(path string) version {
	var file unix.Stat_t
	if unix.Stat(path, &file) != nil {
		return version{}
	}
	return version{inode: file.Ino, size: file.Size, changed: file.Ctim.Nano()}
}
