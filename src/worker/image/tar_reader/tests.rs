use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn read_all(tar: &[u8]) -> io::Result<Vec<(Header, Vec<u8>)>> {
    let mut reader = TarReader::new(tar);
    let mut entries = Vec::new();
    while let Some(header) = reader.next_entry()? {
        let mut content = Vec::new();
        reader.read_to_end(&mut content)?;
        entries.push((header, content));
    }
    Ok(entries)
}

/// A GNU header with these bytes at these offsets.
fn block(fields: &[(usize, &[u8])]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    for (at, bytes) in fields {
        header.as_mut_bytes()[*at..][..bytes.len()].copy_from_slice(bytes);
    }
    header.set_cksum();
    header.as_bytes().to_vec()
}

#[test]
fn numbers_are_read_in_each_notation() {
    for (field, uid) in [
        (b"0000017\0", 15),
        (b"    17 \0", 15),
        (b"77777777", 0o7777_7777),
        (b"        ", 0),
        (b"\x80\0\0\0\x01\0\0\0", 1 << 24),
        (b"\xff\xff\xff\xff\xff\xff\xff\xfe", -2),
    ] {
        assert_eq!(read_all(&block(&[(108, field)])).unwrap()[0].0.uid, uid);
    }
    assert!(read_all(&block(&[(124, &[0xff; 12])])).is_err());
}

#[test]
fn the_size_of_a_link_hides_no_entry() {
    let link = block(&[(0, b"link"), (124, b"1001"), (156, b"1")]);
    for content in [vec![], vec![0; 1024], vec![7; 1024]] {
        let tar = [link.clone(), content, block(&[(0, b"next")])].concat();
        assert_eq!(read_all(&tar).unwrap()[1].0.path, b"next");
    }
}

#[test]
fn old_headers_are_understood() {
    let entries = read_all(&block(&[(0, b"name/"), (345, b"prefix")])).unwrap();
    assert_eq!(entries[0].0.path, b"prefix/name/");
    assert_eq!(entries[0].0.kind, EntryType::Directory);
}

#[test]
fn a_sparse_map_continues_in_further_blocks() {
    let mut tar = block(&[(156, b"S"), (386, b"1"), (398, b"2"), (482, b"\x017")]);
    tar.extend(b"00000000004\x0000000000003\0");
    tar.resize(1024, 0);
    let map = read_all(&tar).unwrap().remove(0).0.sparse_map.unwrap();
    assert_eq!((map.size, map.numbers), (7, vec![1, 2, 4, 3]));
}

#[test]
fn a_chain_of_extensions_is_bounded() {
    let error = read_all(&block(&[(156, b"x")]).repeat(3000)).unwrap_err();
    assert!(error.to_string().contains("longer than"), "{error}");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_entry_is_read_exactly_if_its_content_is_complete(
        path in "[a\n =0-9]{1,300}",
        value in vec(any::<u8>(), 0..700),
        content in vec(any::<u8>(), 1..700),
        cut in 0_usize..1536,
    ) {
        let mut builder = tar::Builder::new(Vec::new());
        builder.append_pax_extensions([("key", &value[..]), ("path", path.as_bytes())]).unwrap();
        let content_end = builder.get_ref().len() + BLOCK_BYTES + content.len();
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, "short", &content[..]).unwrap();
        let tar = builder.into_inner().unwrap();

        let entries = read_all(&tar[..content_end.max(tar.len() - cut)]).unwrap();
        prop_assert_eq!(entries.len(), 1);
        prop_assert_eq!(&entries[0].0.path, path.as_bytes());
        prop_assert_eq!(&entries[0].0.records[0].1, &value);
        prop_assert_eq!(&entries[0].1, &content);
        prop_assert!(read_all(&tar[..content_end - 1]).is_err());
    }

    #[test]
    fn odd_headers_never_panic(
        kind in "[0-7xgLKS]",
        at in 100_usize..500,
        field: [u8; 12],
        rest in "([0-9]{1,2} [a=\n]{0,9}){200}",
    ) {
        let header = block(&[(124, b"20"), (156, kind.as_bytes()), (at, &field)]);
        let _ = read_all(&[header, rest.into_bytes()].concat());
    }
}
