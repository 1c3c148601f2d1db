package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/sdk/go/connect/login"
)

// Down removes the hooks and the service, and unwraps MCP servers. With purge, it also deletes the directory. It
// reports false if the user does not agree.
func Down(ctx context.Context, cfg Config, purge bool) (done bool, err error) {
	if purge {
		if dir := setup.RunningDataDir(cfg.Dir.Path(homedir.Nodes)); dir != "" {
			return false, fmt.Errorf("a node is running in %s, which --purge would delete: stop `bizra node` first",
				format.Tilde(dir))
		}

		logins := login.Store(cfg.Dir.Path(login.DirName))
		if err := logins.CheckAllRemovable(); err != nil {
			return false, fmt.Errorf("--purge would delete your logins: %w", err)
		}
		if name := logins.FindWithOperatorKey(); name != "" {
			return false, fmt.Errorf("--purge would delete your operator key for %s: "+
				"if the region no longer needs it, run `bizra login --remove %[1]s` first", name)
		}
	}
	if agreed, err := cfg.confirmDown(purge); !agreed {
		return false, err
	}

	// Remove the hooks first: the service still submits what they record until then.
	if err := errors.Join(cfg.unwrapMCP(), cfg.setMemory(false), cfg.removeHooks(ctx)); err != nil {
		return false, err
	}

	manager, err := autostart.Find(ctx, cfg.Dir.Service())
	if err != nil {
		return false, err
	}
	if err := manager.Remove(ctx); err != nil {
		return false, err
	}
	if err := settings.UnmarkSetUp(string(cfg.Dir)); err != nil {
		return false, err
	}
	if purge {
		if err := errors.Join(settings.ForgetSignature(string(cfg.Dir)), os.RemoveAll(string(cfg.Dir))); err != nil {
			return false, fmt.Errorf("delete the records: %w", err)
		}
	} else if servicedir.HasRegion(cfg.Dir) {
		if err := os.WriteFile(cfg.Dir.Path(homedir.Stopped), nil, homedir.FileMode); err != nil {
			return false, fmt.Errorf("mark the service as stopped: %w", err)
		}
	}

	return true, nil
}

// confirmDown shows what [Down] would do, and asks the user. It does not ask if nothing is set up.
func (h Config) confirmDown(purge bool) (bool, error) {
	effects, err := h.describeHookRemovals()
	if err != nil {
		return false, err
	}

	isSetUp := servicedir.HasRegion(h.Dir) && !h.Dir.Has(homedir.Stopped)
	if isSetUp || h.Dir.ServicePID() != 0 {
		effects = append(effects,
			"stops the service, including record submission, memory and the gateway",
			"restores the commands of any wrapped MCP servers")
	}
	if purge && h.Dir.Has() {
		effects = append(effects, h.describePurge()...)
	}

	if len(effects) == 0 {
		return true, nil
	}
	return h.User.Preview("Continue?", "This command:\n  %s", strings.Join(effects, "\n  "))
}

// describeHookRemovals describes the removal of the hook, for each agent CLI that has it.
func (h Config) describeHookRemovals() (effects []string, err error) {
	in, err := h.hookIn()
	if err != nil {
		return nil, err
	}

	for _, c := range agentcli.All() {
		plan, err := c.PlanUninstall(in)
		if err != nil || plan.IsEmpty() {
			continue // removeHooks reports the error
		}

		var files []string
		for _, path := range plan.Files() {
			files = append(files, format.Tilde(path))
		}
		effects = append(effects, fmt.Sprintf("stops guarding %s (%s)", c.Title, strings.Join(files, ", ")))
	}
	return effects, nil
}

// describePurge describes what deleting the directory loses.
func (h Config) describePurge() []string {
	effects := []string{
		fmt.Sprintf("permanently deletes %v, including all records and keys", h.Dir),
		"deletes the hook binary, so any remaining project or managed hook will block every tool call " +
			"(first run `bizra down --project DIR` or `bizra down --managed`)",
	}

	// A damaged login is deleted too, but has no name to show.
	logins, _ := login.Store(h.Dir.Path(login.DirName)).List()
	for _, c := range logins {
		effects = append(effects, "deletes the login "+c.Name)
	}

	nodes, _ := os.ReadDir(h.Dir.Path(homedir.Nodes)) // there is none until a node has joined
	for _, node := range nodes {
		effects = append(effects, "deletes the data directory "+format.Tilde(h.Dir.Path(homedir.Nodes, node.Name())))
	}
	return effects
}
