//! Tells whether any program has changed the host's addresses or its nftables. Listing them would
//! cost time for each service of the fleet.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::RecvFlags;
use rustix::net::netlink::SocketAddrNetlink;

use crate::{netlink, nftables};

const RTMGRP_IPV4_IFADDR: u32 = 0x10;

#[derive(Debug, Default)]
pub(crate) struct KernelWatch {
    /// Gets a message for each change of an address.
    addresses: Option<OwnedFd>,
    generation: Option<u32>,
}

fn subscribe() -> Result<OwnedFd, Errno> {
    let socket = netlink::open()?;
    rustix::net::bind(&socket, &SocketAddrNetlink::new(0, RTMGRP_IPV4_IFADDR))?;
    Ok(socket)
}

impl KernelWatch {
    /// Since the last call. Also true at the first one, and if the kernel does not tell. Blocks.
    pub(crate) fn has_changed(&mut self) -> bool {
        let is_silent =
            |it: &OwnedFd| rustix::net::recv(it, &mut [0], RecvFlags::DONTWAIT) == Err(Errno::AGAIN);
        let has_same_addresses = self.addresses.as_ref().is_some_and(is_silent);
        if !has_same_addresses {
            // That drops the other messages.
            self.addresses = subscribe().ok();
        }
        let before = std::mem::replace(&mut self.generation, nftables::generation());
        !has_same_addresses || before.is_none() || before != self.generation
    }
}
