package tenure

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

const (
	clockBoottime = 7
	timerAbstime  = 1
)

// now keeps counting while the machine is suspended, unlike the monotonic clock of package time.
func now() time.Duration {
	var t syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&t)), 0)
	if errno != 0 {
		panic("tenure: leases need CLOCK_BOOTTIME: " + errno.Error())
	}
	return time.Duration(t.Nano())
}

// thisProcess returns the id, the start time and the host by which the kernel can confirm this process.
func thisProcess() (pid, started, host string, ok bool) {
	stat, _ := os.ReadFile("/proc/self/stat")
	// Field 2, the name in parentheses, may hold anything.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, err := os.Readlink("/proc/self/ns/pid")
	if len(fields) < 20 || len(boot) == 0 || err != nil {
		return "", "", "", false
	}
	return strconv.Itoa(os.Getpid()), fields[22-3], strings.TrimSpace(string(boot)) + "." + namespace, true
}

// A killTimer is a timer of the kernel that sends SIGKILL to this process.
type killTimer struct{ id int32 }

func newKillTimer() (*killTimer, error) {
	if os.Getpid() == 1 {
		return nil, fmt.Errorf("tenure: %w: WithKill cannot work, because the kernel shields process 1 from its own timers; start the container with an init, such as `docker run --init`", errors.ErrUnsupported)
	}
	event := struct { // struct sigevent, with SIGEV_SIGNAL, which is 0
		_      uintptr
		signal int32
		_      [15]int32
	}{signal: int32(syscall.SIGKILL)}
	t := &killTimer{}
	_, _, errno := syscall.RawSyscall(syscall.SYS_TIMER_CREATE, clockBoottime, uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&t.id)))
	if errno != 0 {
		return nil, fmt.Errorf("tenure: cannot create the timer for WithKill: %w; allow timer_create, or raise `ulimit -i`", errno)
	}
	return t, nil
}

// set arms the timer for the given value of now. Zero disarms it.
func (t *killTimer) set(at time.Duration) {
	times := [2]syscall.Timespec{1: syscall.NsecToTimespec(int64(at))} // struct itimerspec
	_, _, errno := syscall.RawSyscall6(syscall.SYS_TIMER_SETTIME, uintptr(t.id), timerAbstime, uintptr(unsafe.Pointer(&times)), 0, 0, 0)
	if errno != 0 {
		panic("tenure: the timer of WithKill cannot be set: " + errno.Error())
	}
}

func (t *killTimer) close() {
	syscall.RawSyscall(syscall.SYS_TIMER_DELETE, uintptr(t.id), 0, 0)
}
