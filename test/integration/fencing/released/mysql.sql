SET @holdfast = (SELECT IF(COUNT(*) > 0, 'CALL `holdfast: only for tables with transactions, such as InnoDB`()', 'DO 0') FROM information_schema.tables JOIN information_schema.engines USING (engine)
  WHERE table_schema = DATABASE() AND table_name = 'invoices' AND transactions <> 'YES');

PREPARE holdfast FROM @holdfast;

EXECUTE holdfast;

DEALLOCATE PREPARE holdfast;

SET @holdfast = (SELECT IF(COUNT(*) > 0, 'DO 0', 'ALTER TABLE `invoices` ADD COLUMN `lock_version` BIGINT NOT NULL DEFAULT 0 COMMENT ''the fence of the last write, kept by holdfast''') FROM information_schema.columns
  WHERE table_schema = DATABASE() AND table_name = 'invoices' AND column_name = 'lock_version' AND column_comment = 'the fence of the last write, kept by holdfast');

PREPARE holdfast FROM @holdfast;

EXECUTE holdfast;

DEALLOCATE PREPARE holdfast;

DROP TRIGGER IF EXISTS `holdfast_fence_73f028ed3406_insert`;

DROP TRIGGER IF EXISTS `holdfast_fence_73f028ed3406_update`;

DELIMITER //
CREATE TRIGGER `holdfast_fence_73f028ed3406_insert` BEFORE INSERT ON `invoices` FOR EACH ROW
BEGIN
  DECLARE said VARCHAR(128);
  IF NEW.`lock_version` IS NULL OR NEW.`lock_version` < 0 THEN
    SET said = 'holdfast: a write needs a fence of 0 or more in lock_version';
  ELSEIF NEW.`lock_version` > 9007199254740991 THEN
    SET said = CONCAT('holdfast: absurd fence: ', NEW.`lock_version`);
  END IF;
  IF said IS NOT NULL THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = said;
  END IF;
END //
DELIMITER ;

DELIMITER //
CREATE TRIGGER `holdfast_fence_73f028ed3406_update` BEFORE UPDATE ON `invoices` FOR EACH ROW
BEGIN
  DECLARE said VARCHAR(128);
  IF NEW.`lock_version` IS NULL OR NEW.`lock_version` < 0 THEN
    SET said = 'holdfast: a write needs a fence of 0 or more in lock_version';
  ELSEIF NEW.`lock_version` > 9007199254740991 THEN
    SET said = CONCAT('holdfast: absurd fence: ', NEW.`lock_version`);
  ELSEIF NEW.`lock_version` < OLD.`lock_version` THEN
    SET said = CONCAT('holdfast: stale fence: ', NEW.`lock_version`, ', and ', OLD.`lock_version`, ' came after; nothing was written');
  END IF;
  IF said IS NOT NULL THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = said;
  END IF;
END //
DELIMITER ;
