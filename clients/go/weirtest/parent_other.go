//go:build !linux

package weirtest

import "os/exec"

// endWithParent needs a signal that only Linux has.
func endWithParent(*exec.Cmd) {}
