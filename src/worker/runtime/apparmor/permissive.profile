# Forbids nothing. Without a profile, a container's program would get the host's profile for the same path.
profile PROFILE_NAME flags=(attach_disconnected, mediate_deleted) {
  # This rule also makes each executed program inherit the profile.
  file,

  capability,
  change_profile,
  dbus,
  mount,
  network,
  pivot_root,
  ptrace,
  signal,
  umount,
  unix,
}
