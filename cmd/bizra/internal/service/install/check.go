package install

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/probe"
	"github.com/bizra/bizra/internal/usage"
)

// checksTimeout limits all checks of directories. Some CLIs are slow, above all at their first start.
const checksTimeout = 5 * time.Minute

// HookCheck says whether an agent CLI runs the hook in a directory.
type HookCheck struct {
	Dir string
	CLI string // its title
	probe.Result
	Sandbox agentcli.Sandbox
}

// CheckHooks starts agent CLIs in directories, and checks whether they run the hook there. Without names, it checks all
// CLIs of the user. It calls begin before each check, one call at a time. The results are sorted by directory.
func CheckHooks(
	ctx context.Context, cfg Config, names, dirs []string, begin func(cli, dir string),
) ([]HookCheck, error) {
	hook, clis, err := cfg.settingsOf(names)
	if err != nil {
		return nil, err
	}

	// The home must open, because the hook opens it when a CLI runs it. But opening would create a missing one, and
	// other commands would then believe that bizra is set up.
	if cfg.Dir.Has() {
		if _, err := homedir.Open(string(cfg.Dir)); err != nil {
			return nil, err
		}
	}

	var results []HookCheck
	for _, dir := range dirs {
		if dir, err = absoluteDir(dir); err != nil {
			return nil, err
		}

		for _, c := range clis {
			results = append(results, HookCheck{Dir: dir, CLI: c.Title, Sandbox: c.Sandbox(hook.Env, dir)})
		}
	}

	ctx, cancel := withTimeout(ctx, checksTimeout)
	defer cancel()

	var checks sync.WaitGroup
	var beginning sync.Mutex
	for i, c := range clis {
		checks.Go(func() {
			// A CLI locks its own files, so its directories are checked one after the other.
			for j := range dirs {
				r := &results[j*len(clis)+i]
				if ctx.Err() == nil {
					beginning.Lock()
					begin(r.CLI, r.Dir)
					beginning.Unlock()
				}
				r.Result = probe.Check(ctx, c, hook, r.Dir)
			}
		})
	}

	checks.Wait()
	return results, nil
}

// absoluteDir returns the absolute path of a directory that the user has named, or a usage error if it is none.
func absoluteDir(dir string) (string, error) {
	info, err := os.Stat(dir)
	if err != nil && agentcli.Lookup(dir) != nil {
		return "", usage.Errorf("%s is not a directory: to check only that agent CLI, use --cli %s", dir, dir)
	}
	if err != nil || !info.IsDir() {
		return "", usage.Errorf("%s is not a directory", dir)
	}
	return filepath.Abs(dir)
}
