package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/probe"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/datadir"
)

// governed is an agent CLI of this user, with a plan to install the hook. The plan is empty if the hook is installed.
type governed struct {
	*agentcli.CLI
	install *agentcli.Plan
	fault   error  // why there is no plan, such as settings that the CLI cannot read
	off     string // setting that can turn hooks off in the current directory; "" if there is none
}

// hookIn describes the hook for the settings of this user.
func (h Config) hookIn() (agentcli.Hook, error) {
	env, err := agentcli.UserEnv()
	in := agentcli.Hook{Env: env, Program: h.Dir.Path(homedir.Programs, "bizra-hook")}
	if !h.Dir.IsDefault() { // the CLI may run without BIZRA_HOME
		in.Home = string(h.Dir)
	}
	return in, err
}

// findGoverned returns the agent CLIs of this user. It changes nothing.
func (h Config) findGoverned(ctx context.Context) ([]governed, error) {
	in, err := h.hookIn()
	if err != nil {
		return nil, err
	}

	dir, _ := os.Getwd() // if it was deleted, only the user's settings count
	var found []governed
	for _, c := range agentcli.Find(in.Env) {
		plan, err := c.PlanInstall(ctx, in)
		found = append(found, governed{c, plan, err, probe.FindDisablingSetting(c, in.Env, dir)})
	}
	return found, nil
}

// removeHooks removes the hook of this home from the settings of all CLIs, including uninstalled ones.
func (h Config) removeHooks(ctx context.Context) error {
	in, err := h.hookIn()
	if err != nil {
		return err
	}

	for _, c := range agentcli.All() {
		plan, err := c.PlanUninstall(in)
		if _, other := errors.AsType[*agentcli.OtherHomeError](err); other {
			continue
		}
		if err == nil {
			err = plan.Apply(ctx)
		}
		if err != nil {
			return fmt.Errorf("remove the hook from the settings of %s: %w", c.Title, err)
		}
	}

	return nil
}

// ErrNoAgentCLI means that the user has none of the agent CLIs that bizra knows.
var ErrNoAgentCLI = errors.New("no agent CLI found")

// settingsOf returns the CLIs with these names, or all CLIs of the user, and the hook for their settings.
func (h Config) settingsOf(names []string) (hook agentcli.Hook, clis []*agentcli.CLI, err error) {
	if hook, err = h.hookIn(); err != nil {
		return hook, nil, err
	}

	for _, name := range names {
		c := agentcli.Lookup(name)
		if c == nil {
			return hook, nil, usage.Errorf("unknown agent CLI %q: must be %s", name, agentcli.Names())
		}
		clis = append(clis, c)
	}

	if len(names) == 0 {
		clis = agentcli.Find(hook.Env)
	}
	if len(clis) == 0 {
		return hook, nil, fmt.Errorf("%w: install one of %s, then try again", ErrNoAgentCLI, agentcli.Names())
	}
	return hook, clis, nil
}

// HookChange says how to change the settings of agent CLIs.
type HookChange struct {
	CLIs    []string // names; without any, all CLIs of the user
	Remove  bool     // remove the hook instead of adding it
	Project string   // directory of a project whose settings change instead of the user's
	Managed bool     // change the settings for all users of this machine
	// Agree shows the changes, and reports whether to make them.
	Agree func([]ChangedSettings) (bool, error)
}

// ChangedSettings is the change of one CLI's settings.
type ChangedSettings struct {
	CLI     string   `json:"cli"`
	Files   []string `json:"files"`
	Diff    string   `json:"diff"` // "" if nothing changes
	Changed bool     `json:"changed"`
}

// ChangeHooks adds the hook to the settings of CLIs, or removes it. It returns nil if the user does not agree.
func ChangeHooks(ctx context.Context, cfg Config, change HookChange) ([]ChangedSettings, error) {
	h, clis, err := cfg.settingsOf(change.CLIs)
	if err != nil {
		return nil, err
	}

	h.Managed = change.Managed
	if change.Project != "" {
		if h.Managed {
			return nil, usage.Errorf("--project and --managed are mutually exclusive")
		}
		if h.Project, err = filepath.Abs(change.Project); err != nil {
			return nil, err
		}
	}

	plans := make([]*agentcli.Plan, len(clis))
	all := make([]ChangedSettings, len(clis))
	for i, c := range clis {
		if change.Remove {
			plans[i], err = c.PlanUninstall(h)
		} else {
			plans[i], err = c.PlanInstall(ctx, h)
		}
		if err != nil {
			return nil, err
		}
		all[i] = ChangedSettings{CLI: c.Name, Files: plans[i].Files(), Diff: plans[i].Diff()}
	}

	if agreed, err := change.Agree(all); err != nil || !agreed {
		return nil, err
	}
	return applyHooks(ctx, cfg, change, plans, all)
}

// applyHooks applies the plans, and notes in all, which has the same order, whose settings have changed.
func applyHooks(
	ctx context.Context, cfg Config, change HookChange, plans []*agentcli.Plan, all []ChangedSettings,
) ([]ChangedSettings, error) {
	if !change.Remove {
		if err := datadir.CheckOwner(string(cfg.Dir)); err != nil {
			return nil, err
		}
		if _, err := cfg.installPrograms(); err != nil { // the directory in which they were built may be deleted
			return nil, err
		}
		cfg.markSetUp()
	}

	for i, plan := range plans {
		if err := plan.Apply(ctx); err != nil {
			return nil, err
		}
		all[i].Changed = all[i].Diff != ""
	}

	return all, nil
}
