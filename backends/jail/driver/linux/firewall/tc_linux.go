package firewall

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// A Filter is a classic BPF program for one direction of an interface. See tc-bpf(8).
type Filter struct {
	hook    uint32
	program []bpf.Instruction
}

// Attach adds the filter to an interface, or replaces an earlier one.
func (f Filter) Attach(index int) error {
	attributes := netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}

	// Use QdiscReplace, because unlike QdiscAdd it fails if the interface has a qdisc of the kind ingress. That qdisc
	// would run every filter on incoming packets, including the filters meant for outgoing ones.
	if err := netlink.QdiscReplace(&netlink.Clsact{QdiscAttrs: attributes}); err != nil {
		return fmt.Errorf("add the qdisc clsact, which needs the kernel module sch_ingress: %w", err)
	}

	options := nl.NewRtAttr(nl.TCA_OPTIONS, nil)
	options.AddRtAttr(nl.TCA_BPF_OPS_LEN, nl.Uint16Attr(uint16(len(f.program))))
	options.AddRtAttr(nl.TCA_BPF_OPS, f.code())
	options.AddRtAttr(nl.TCA_BPF_FLAGS, nl.Uint32Attr(nl.TCA_BPF_FLAG_ACT_DIRECT))

	request := f.request(unix.RTM_NEWTFILTER, unix.NLM_F_CREATE|unix.NLM_F_ACK, index)
	request.AddData(options)

	if _, err := request.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("add a tc filter, which needs the kernel module cls_bpf: %w", err)
	}

	return nil
}

// IsAttached reports whether an interface has exactly this filter.
func (f Filter) IsAttached(index int) (bool, error) {
	responses, err := f.request(unix.RTM_GETTFILTER, 0, index).Execute(unix.NETLINK_ROUTE, unix.RTM_NEWTFILTER)

	// These errors mean that the filter, the qdisc or the interface is missing, in that order.
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENODEV) {
		return false, nil
	}

	return slices.ContainsFunc(responses, func(response []byte) bool { return bytes.Contains(response, f.code()) }), err
}

// request builds a netlink request for the filter by hand, because the netlink library only supports eBPF filters and
// not classic BPF.
func (f Filter) request(kind, flags, index int) *nl.NetlinkRequest {
	const priority = 1

	request := nl.NewNetlinkRequest(kind, flags)
	request.AddData(&nl.TcMsg{
		Ifindex: int32(index),
		Handle:  1,
		Parent:  f.hook,
		Info:    netlink.MakeHandle(priority, nl.Swap16(unix.ETH_P_ALL)),
	})
	request.AddData(nl.NewRtAttr(nl.TCA_KIND, nl.ZeroTerminated("bpf")))

	return request
}

// code returns the assembled program as an array of struct sock_filter.
func (f Filter) code() (code []byte) {
	instructions, _ := bpf.Assemble(f.program) // this package only builds valid instructions

	for _, instruction := range instructions {
		code = binary.NativeEndian.AppendUint16(code, instruction.Op)
		code = append(code, instruction.Jt, instruction.Jf)
		code = binary.NativeEndian.AppendUint32(code, instruction.K)
	}

	return code
}
