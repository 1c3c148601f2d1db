// Package probe checks that an agent CLI actually runs bizra-hook in a directory.
//
// It runs the CLI with the user's settings against a local fake model that requests one harmless command
// ([agentcli.ProbeCommand]). This is the only way to confirm that the hook runs and that the CLI honors a denial. The
// probe uses no tokens and requires no network access.
package probe
