// Package autostart keeps a program running for the current user, without root.
//
// It creates and starts a systemd user unit on Linux, or a launchd agent on macOS. If neither is available, it starts
// the program in the background. [Manager.Restarts] then reports what the user must do after a reboot. The program
// calls [Ready] once it is serving, and [Lock] to ensure a single instance.
package autostart
