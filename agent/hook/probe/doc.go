// Package probe finds out whether an agent CLI really runs bizra-hook in a folder.
//
// It runs the CLI with the user's own settings. The model is a local server that asks for one harmless command
// ([agentcli.ProbeCommand]). Only such a test shows that the settings run the hook, and that the CLI obeys a denial. It
// costs no tokens and needs no network.
package probe
