package agentcli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// Claude Code ignores a whole settings file if one of its many settings has a wrong type. Only Claude Code knows them
// all, so we ask `claude doctor`. It runs no hooks.

const claudeTimeout = 20 * time.Second

// tolerated matches what `claude doctor` says about a part that Claude Code skips, while it uses the rest of the file.
var tolerated = regexp.MustCompile(`\b(ignored|removed|skipped)\b`)

// checkWithClaude returns an error if Claude Code ignores the settings file. If it cannot find out, it returns nil.
func (p *Plan) checkWithClaude(ctx context.Context) error {
	program, err := p.CLI.Program()
	if err != nil || p.Changes[0].Before == "" {
		return nil // Claude Code is used in another way, for example in an editor
	}

	// This takes more than a second, so a file in bizra's home says which settings were fine with which version of
	// Claude Code.
	fine := filepath.Join(cmp.Or(p.hook.Home, filepath.Join(p.hook.Env.Home, ".bizra")), "claude-settings-fine")
	now := p.digestForClaude(program)
	if was, err := os.ReadFile(fine); err == nil && string(was) == now { //nolint:gosec // in the home of bizra
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, claudeTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, program, "doctor") //nolint:gosec // the user's own Claude Code
	cmd.Dir = p.folder()
	cmd.Env = append(os.Environ(), "HOME="+p.hook.Env.Home,
		"CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC=1", "DISABLE_AUTOUPDATER=1", "ANTHROPIC_BASE_URL=http://127.0.0.1:1") // it needs no network
	cmd.WaitDelay = time.Second
	out, _ := cmd.Output() // it may have found other faults
	for line := range strings.Lines(string(out)) {
		if fault, ours := strings.CutPrefix(line, "- "+p.Changes[0].Path+" › "); ours && !tolerated.MatchString(fault) {
			return errors.New("Claude Code ignores the whole file, because of " + strings.TrimSpace(fault))
		}
	}

	if ctx.Err() == nil && len(out) > 0 {
		_ = os.WriteFile(fine, []byte(now), 0o600) // before the first `bizra up`, there is no home
	}
	return nil
}

// digestForClaude changes with the settings file and with the version of Claude Code.
func (p *Plan) digestForClaude(program string) string {
	version := program
	if path, err := filepath.EvalSymlinks(program); err == nil {
		version = path
	}
	if info, err := os.Stat(version); err == nil {
		version += info.ModTime().String()
	}
	sum := sha256.Sum256([]byte(version + "\x00" + p.Changes[0].Path + "\x00" + p.Changes[0].Before))
	return hex.EncodeToString(sum[:])
}
