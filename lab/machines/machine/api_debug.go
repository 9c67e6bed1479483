package machine

import (
	"regexp"
	"slices"
	"strconv"

	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// debugService runs the containers of talosctl debug.
type debugService struct {
	machine.UnimplementedDebugServiceServer
	*runningTalos
}

// compareScript matches the only script that the lab can run, and captures what it adds to the exit
// code of cmp (lib/clients/talos/first-bytes.ts).
var compareScript = regexp.MustCompile(
	`^/bin/cmp -n \d+ \$0 /dev/zero; exit \$\(\((\d+) \+ \$\?\)\)$`,
)

// ContainerRun simulates a shell that compares the beginning of a disk with zeros.
func (s debugService) ContainerRun(
	stream grpc.BidiStreamingServer[
		machine.DebugContainerRunRequest, machine.DebugContainerRunResponse,
	],
) error {
	request, err := stream.Recv()
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "failed to receive spec: %v", err)
	}

	args := request.GetSpec().GetArgs()
	if len(args) != 4 || !slices.Equal(args[:2], []string{"/bin/sh", "-c"}) ||
		!compareScript.MatchString(args[2]) {
		return status.Errorf(codes.Unimplemented, "the lab cannot run %q", args)
	}

	added, err := strconv.ParseInt(compareScript.FindStringSubmatch(args[2])[1], 10, 32)
	if err != nil {
		return err
	}

	code, err := s.compareWithZeros(args[3])
	if err != nil {
		return err
	}

	return stream.Send(&machine.DebugContainerRunResponse{
		Resp: &machine.DebugContainerRunResponse_ExitCode{ExitCode: int32(added) + code},
	})
}

// compareWithZeros returns the exit code of cmp: 0 for a blank disk, 1 for any other, and 2 if the
// machine has no such disk.
func (t *runningTalos) compareWithZeros(device string) (int32, error) {
	installed, err := t.disk.installation()
	if err != nil {
		return 0, err
	}

	volumes, err := t.newVolumeManager(installed)
	if err != nil {
		return 0, err
	}

	if volumes.diskOf(volumes.layout.wholeDisk(device)) == nil {
		return 2, nil
	}

	isContent := func(r *region) bool {
		return r.disk() == device && (r.Name != "" || r.ParentDevPath != "")
	}
	if volumes.layout.find(isContent) != nil {
		return 1, nil
	}

	return 0, nil
}
