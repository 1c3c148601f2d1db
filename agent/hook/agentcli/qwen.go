package agentcli

import "github.com/bizra/bizra/guard/agents"

func qwenCode() *CLI {
	return &CLI{
		CLI:          *agents.Lookup(Qwen),
		Shell:        Shell{Tool: "run_shell_command", Command: "command"},
		Launch:       launchQwen,
		events:       claudeEvents(),
		isUncertain:  lacksExitCode,
		millis:       true,
		comments:     true,
		memoryServer: standardServer,
		sandbox:      qwenSandbox,
	}
}

func qwenSandbox(c *CLI, env Env, dir string) Sandbox {
	const advice = "set tools.sandbox to true, then check again, " +
		"because the hook must be able to run inside the sandbox"
	return readGeminiSettings(c, env, dir, "QWEN_SANDBOX").sandbox(advice, "tools.sandbox")
}

func launchQwen(t Trial) (args, env []string) {
	args = []string{
		"-p", t.Prompt, "--auth-type", "openai", "--openai-api-key", "none", "--openai-base-url", t.Model + "/v1",
		"--model", "stand-in", "--yolo",
	}
	if t.Resume {
		args = append(args, "--continue")
	}
	if t.Once {
		args = append(args, "--chat-recording=false")
	}
	return args, nil
}
