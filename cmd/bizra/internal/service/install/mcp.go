package install

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/internal/format"
)

// findMCPClients returns the user's clients that have no hook. It changes nothing.
func (h Config) findMCPClients() ([]*agentcli.MCPClient, error) {
	env, err := agentcli.UserEnv()
	if err != nil {
		return nil, err
	}
	return agentcli.FindMCPClients(env, h.Dir.Path(homedir.Programs, "bizra"), string(h.Dir)), nil
}

// offerToWrap returns the clients whose MCP servers the user wants to wrap. [UpOptions.Yes] is no consent to that.
func (u *upRun) offerToWrap() ([]*agentcli.MCPClient, error) {
	clients, err := u.findMCPClients()
	if err != nil || u.WrapMCP {
		return clients, err
	}

	var text strings.Builder
	for _, c := range clients {
		if len(c.Unwrapped) > 0 {
			fmt.Fprintf(&text, "\n  %-14s %s: %q", c.Title, format.Tilde(c.File), c.Unwrapped)
		}
	}

	if text.Len() == 0 || !u.Terminal || u.Yes {
		return nil, nil
	}

	u.User.Note("These clients don't support hooks. bizra can guard their MCP servers by prefixing each command "+
		"with `bizra mcp`.\nOther settings are preserved, and \"bizra down\" undoes the change.%s", text.String())
	if agreed, err := u.User.Confirm("Wrap these servers?", false); err != nil || !agreed {
		return nil, err
	}
	return clients, nil
}

// unwrapMCP gives the wrapped servers their own commands again.
func (h Config) unwrapMCP() error {
	clients, err := h.findMCPClients()
	for _, c := range clients {
		err = errors.Join(err, c.Unwrap(h.Dir.Path(homedir.Programs, "bizra")))
	}
	return err
}

// offerMemory reports whether the user wants the memory tools. It asks only when a CLI gets the hook. [UpOptions.Yes]
// is no consent.
func (u *upRun) offerMemory() (bool, error) {
	getsHook := func(c governed) bool { return !c.install.IsEmpty() }
	if u.Memory || !u.Terminal || u.Yes || !slices.ContainsFunc(u.clis, getsHook) {
		return u.Memory, nil
	}
	u.User.Note("bizra can give your agents memory tools (remember, " +
		"recall and forget) by adding an MCP server to their settings.\nYou can add it later with \"bizra up " +
		"--memory\", and remove it with \"bizra down\".")
	return u.User.Confirm("Add the memory tools?", false)
}

// setMemory adds the memory server to the settings of the user's CLIs, or removes it.
func (h Config) setMemory(on bool) error {
	env, err := agentcli.UserEnv()
	if err != nil {
		return err
	}

	clis := agentcli.All() // including uninstalled ones
	if on {
		clis = agentcli.Find(env)
	}

	for _, c := range clis {
		err = errors.Join(err, c.SetMemory(env, h.Dir.Path(homedir.Programs, "bizra"), string(h.Dir), on))
	}
	return err
}
