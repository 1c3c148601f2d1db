package agentcli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

// Hook describes the hook to install, and the settings for it.
type Hook struct {
	Env     Env
	Program string // absolute path of bizra-hook
	Home    string // the hook's home; "" means ~/.bizra
	// Project is a project directory whose settings get the hook. If it is "", the user's settings get it, which apply
	// in every directory.
	Project string
	Managed bool // use the settings for all users of this machine; this needs root
}

// programMark occurs in every command of the hook, in whatever directory the program is.
const programMark = "bizra-hook"

// missingText is for the agent if the hook is missing or crashes. The program bizra may be missing too, so the text
// also gives a way that needs none of its commands.
const missingText = "bizra-hook failed to run, so all tool calls are blocked. " +
	"Tell the user to reinstall bizra and run `bizra up`. To work without bizra, " +
	"they can delete the bizra-hook entries from the agent CLI settings."

// hookSettingsPath returns the settings file for the hook, with an absolute path.
func (c *CLI) hookSettingsPath(h Hook) (string, error) {
	switch {
	case h.Managed && c.ManagedHook == "":
		return "", fmt.Errorf("%s does not support machine-wide settings: install the hook for each user", c.Title)
	case h.Managed:
		return c.ManagedHook, nil
	case h.Project != "":
		return filepath.Join(h.Project, c.ProjectHook), nil
	}
	return filepath.Join(c.settingsDir(h.Env), c.UserHook), nil
}

// hookFiles returns the files of an installation. The first one has the hook. Either it is shared with the user's
// other settings, or all files belong to bizra and come with their texts.
func (c *CLI) hookFiles(h Hook) ([]Change, error) {
	path, err := c.hookSettingsPath(h)
	if err != nil {
		return nil, err
	}

	if c.ownFiles != nil {
		own, err := c.ownFiles(c, h, path)
		if err != nil || len(own) > 0 {
			return own, err
		}
	}
	return []Change{{Path: path, shared: true}}, nil
}

// PlanInstall plans to add the hook to the settings, and changes nothing yet. The plan is empty if the settings have
// this version of the hook already. If they have the hook of another home, the error is an [OtherHomeError].
func (c *CLI) PlanInstall(ctx context.Context, h Hook) (*Plan, error) {
	plan, err := c.newPlan(h)
	if err != nil {
		return nil, err
	}

	main := &plan.Changes[0]
	if main.shared {
		main.After, err = c.withHook(main.Before, h)
	}
	if err == nil && c.afterInstall != nil {
		err = c.afterInstall(plan, ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to add the hook to %s: %w: fix the file, then run `bizra up`", main.Path, err)
	}
	return plan, nil
}

// PlanUninstall plans to remove the hook from the settings. If nothing else has changed since the installation, the
// file becomes what it was before, byte for byte. For the hook of another home, the error is an [OtherHomeError].
func (c *CLI) PlanUninstall(h Hook) (*Plan, error) {
	plan, err := c.newPlan(h)
	if err != nil {
		return nil, err
	}

	main := &plan.Changes[0]
	if !main.shared {
		// The files have only the hook, so they are deleted.
		for i := range plan.Changes {
			plan.Changes[i].After = ""
		}
		return plan, nil
	}

	main.After, err = withoutHook(main.Before)
	if err != nil {
		return nil, fmt.Errorf("%s was not changed: %w", main.Path, err)
	}
	if main.isEmpty() {
		return plan, nil
	}

	// The backup has the user's own layout. Without a backup, the installation has created the file.
	main.dropBackup = true
	backup, err := os.ReadFile(main.Path + backupSuffix)
	switch {
	case err == nil && isSameJSON(string(backup), main.After):
		main.After = string(backup)
	case err != nil && isSameJSON(main.After, "{}"):
		main.After = ""
	}

	if c.afterUninstall == nil {
		return plan, nil
	}
	err = c.afterUninstall(plan)
	return plan, err
}

// newPlan reads the files that will change. The first one has the hook.
func (c *CLI) newPlan(h Hook) (*Plan, error) {
	changes, err := c.hookFiles(h)
	if err != nil {
		return nil, err
	}

	for i := range changes {
		change := &changes[i]
		change.Before, err = readSettingsFile(change.Path)
		if err != nil {
			return nil, fmt.Errorf("failed to read %s settings: %w", c.Title, err)
		}
		if err := h.checkOwner(change.Path, change.Before); err != nil {
			return nil, err
		}
	}
	return &Plan{CLI: c, Changes: changes, hook: h}, nil
}

// command returns the shell command that the CLI runs at an event.
//
// If the hook is missing or crashes, the tool call must be blocked. Few CLIs do that by themselves, so the shell turns
// every failure into the exit code that blocks. At other events this exit code has another meaning, such as "continue
// working", so there a failure only causes a warning.
func (h Hook) command(c *CLI, event string) string {
	program := format.Quoted(h.Program)
	if h.Project != "" && !h.Managed { // a project's settings are also used on other machines
		program = `"$HOME"/.bizra/bin/` + programMark
	}

	run := program + " --cli " + c.Name
	if h.Home != "" {
		run += " --data-dir " + format.Quoted(h.Home)
	}
	if kindOf(event) != BeforeTool {
		return run + " || exit 1"
	}
	return run + " || { [ $? = 2 ] || echo " + format.Quoted(missingText) + " >&2; exit 2; }"
}

// OtherHomeError says that the settings have the hook of another bizra home. A trial with its own home must not
// switch off the guard that a user relies on.
type OtherHomeError struct{ File, Home string }

func (e *OtherHomeError) Error() string {
	return fmt.Sprintf("%s contains a hook for a different bizra home directory, %s: to remove it, "+
		"run `BIZRA_HOME=%s bizra down`",
		e.File, e.Home, format.Quoted(e.Home))
}

var quotedText = regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"`)

// checkOwner returns an [OtherHomeError] if a settings file runs the hook of another home. It ignores a hook whose
// program is gone.
func (h Hook) checkOwner(path, text string) error {
	ours, _ := os.Stat(h.Program) // nil before the first installation
	for _, quoted := range quotedText.FindAllString(text, -1) {
		var command string
		if !strings.Contains(quoted, programMark) || json.Unmarshal([]byte(quoted), &command) != nil {
			continue
		}
		program := programIn(command)
		theirs, err := os.Stat(program)
		if err == nil && program != h.Program && !os.SameFile(ours, theirs) {
			return &OtherHomeError{path, filepath.Dir(filepath.Dir(program))}
		}
	}

	return nil
}

// programIn returns the path of bizra-hook in a command from [Hook.command], or the text itself for the plugin of
// OpenCode.
func programIn(command string) string {
	program, _, _ := strings.Cut(command, " --cli ")
	if inner, ok := strings.CutPrefix(program, "'"); ok {
		program = strings.ReplaceAll(strings.TrimSuffix(inner, "'"), `'\''`, "'")
	}
	return program
}
