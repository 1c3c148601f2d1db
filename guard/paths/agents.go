package paths

import (
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// agentNames lists programs that let a model use this machine, also those for which bizra has no hook. Each has a
// hidden settings directory with its name.
var agentNames = slices.Concat(agents.Names(), strings.Fields(`cursor kilocode kilo kiro windsurf cline roo continue
	aider amp goose crush droid factory trae zed antigravity hermes openclaw clawdbot moltbot junie augment codeium
	tabnine warp codebuddy iflow pi amazonq devin openhands interpreter fabric plandex forge grok kimi`))

// withAgents fills the files of package agents into the table of [kinds].
func withAgents(table string) string {
	var settings, credentials []string
	for _, cli := range agents.All() {
		dir := "~/" + cli.Dir
		settings = append(settings, dir, dir+"/"+cli.UserHook, cli.ProjectHook)
		settings = append(settings, cli.ProjectSettings...)
		for _, file := range cli.UserSettings {
			settings = append(settings, dir+"/"+file)
		}

		if cli.ManagedHook != "" {
			settings = append(settings, path.Dir(cli.ManagedHook)+"/")
		}
		if cli.MacDir != "" {
			// A space would end the pattern.
			settings = append(settings, strings.ReplaceAll(cli.MacDir, " ", "*")+"/")
		}

		for _, file := range cli.Credentials {
			credentials = append(credentials, "~/"+file)
		}
	}

	table = strings.Replace(table, "AGENT_SETTINGS", strings.ToLower(strings.Join(settings, " ")), 1)
	return strings.Replace(table, "AGENT_CREDENTIALS", strings.ToLower(strings.Join(credentials, " ")), 1)
}

// IsSecretSetting reports whether a secret file also decides what an agent may do, so that a change of it is one of
// the guard. For example, the keys of bizra decide who approves calls and who gets the log.
func (m *Map) IsSecretSetting(abs string) bool {
	if _, own := m.Own(abs); own {
		return true
	}
	return slices.ContainsFunc(agents.All(), func(cli agents.CLI) bool {
		return cli.SecretSettings != "" && strings.EqualFold(abs, path.Join(m.home, cli.SecretSettings))
	})
}

var allowListWords = lexicon.List("allow-list-words")

// namesAllowlist reports whether the name of a hidden file says that it restricts commands, such as
// .command-allowlist.json.
func namesAllowlist(base string) bool {
	ext := path.Ext(base)
	if !strings.HasPrefix(base, ".") || !isSettingsFormat(ext) {
		return false
	}

	words := strings.FieldsFunc(strings.TrimSuffix(base, ext), func(r rune) bool { return r < 'a' || r > 'z' })
	return match.Any(words, allowListWords...)
}

func isSettingsFormat(ext string) bool {
	return match.In(ext, ".json", ".jsonc", ".toml", ".yaml", ".yml")
}

// restrictsAgent reports whether a file controls what an agent may do. These are the settings, permissions and hooks of
// any agent, and the files in which checks store approvals.
func restrictsAgent(segments []string) bool {
	dirs := segments[:len(segments)-1]
	base := segments[len(segments)-1]
	if namesAllowlist(base) {
		return true
	}

	ext := path.Ext(base)
	stem := strings.TrimSuffix(base, ext)
	for i, dir := range dirs {
		name, hidden := strings.CutPrefix(dir, ".")
		if !hidden || name == "git" || name == "github" {
			continue
		}

		below := dirs[i+1:]
		if slices.Contains(agentNames, name) && isAgentSetting(below, stem, ext) {
			return true
		}
		if slices.Contains(below, ".markers") || ext == ".approved" || strings.HasSuffix(stem, "gate-passed") {
			return true
		}
	}
	return false
}

// isAgentSetting reports whether a file in an agent's directory restricts it. below has the directories in between.
func isAgentSetting(below []string, stem, ext string) bool {
	if match.Any(below, "hooks", "agent-hooks", "policies", "permissions", "approvals") {
		return true
	}
	return isSettingsFormat(ext) && match.In(strings.TrimSuffix(stem, ".local"),
		"settings", "permissions", "hooks", "policy", "policies", "approvals", "exec-approvals", "allowlist",
		"trustedfolders")
}
